{{/* Addresses, and the settings files of namenodes and datanodes. */}}

{{- define "cairn.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "cairn.service" -}}
{{ (.Values.service).name | default .Release.Name }}
{{- end }}

{{- define "cairn.namenodes" -}}
{{- range $index := until (int .Values.namenode.replicas) -}}
{{ if $index }},{{ end -}}
{{ $.Release.Name }}-namenode-{{ $index }}.{{ $.Release.Name }}-namenode.{{ include "cairn.domain" $ }}:9000
{{- end }}
{{- end }}

{{/* One TOML value. Helm reads every number as a float, which its toToml would write as 3.0. */}}
{{- define "cairn.toml" -}}
{{- $items := list -}}
{{- if kindIs "map" . -}}
  {{- range $key, $value := . -}}
    {{- $items = append $items (printf "%q = %s" $key (include "cairn.toml" $value)) -}}
  {{- end -}}
  { {{ join ", " $items }} }
{{- else if kindIs "slice" . -}}
  {{- range . }}{{ $items = append $items (include "cairn.toml" .) }}{{ end -}}
  [{{ join ", " $items }}]
{{- else -}}
  {{ toJson . }}
{{- end -}}
{{- end }}

{{- define "cairn.defaultSettings" -}}
{{- $root := first . -}}
{{- $service := printf "%s.%s" (include "cairn.service" $root) $root.Release.Namespace -}}
namenodes: {{ include "cairn.namenodes" $root | splitList "," | toJson }}
{{- if eq (last .) "namenode" }}
directory: /data/namenode
gateway:
  hosts: [{{ $service }}, {{ $service }}.svc, {{ $service }}.svc.{{ $root.Values.clusterDomain }}]
  {{- if $root.Values.secure }}
  s3: "[::]:9878"
  {{- end }}
{{- else }}
# Not a subdirectory: a datanode does not create one on a disk that replaces a lost one.
volumes: [/data]
{{- end }}
{{- if $root.Values.secure }}
security: {auth: tokens, ca: /tls/ca.pem, certificate: /tls/tls.crt, key: /tls/tls.key}
{{- end }}
{{- end }}

{{/* Takes the root context and the role. */}}
{{- define "cairn.settings" -}}
{{- $defaults := include "cairn.defaultSettings" . | fromYaml -}}
{{- range $key, $value := mergeOverwrite $defaults (index (first .).Values (last .)).settings -}}
{{ $key }} = {{ include "cairn.toml" $value }}
{{ end -}}
{{- end }}
