{{/* What the pods have in common. A template that takes a list gets the root context first. */}}

{{- define "cairn.labels" -}}
app.kubernetes.io/name: cairn
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "cairn.metadata" -}}
name: {{ (first .).Release.Name }}-{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "cairn.labels" . | nindent 2 }}
{{- end }}

{{/* Takes the component, its section of the values, and the chart's own annotations. */}}
{{- define "cairn.podMetadata" -}}
{{- $values := index . 2 -}}
labels: {{ merge (include "cairn.labels" (slice . 0 2) | fromYaml) ($values.podLabels | default dict) | toJson }}
{{- with merge (last .) ($values.podAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Takes a section of the values. */}}
{{- define "cairn.siteEnvironment" -}}
{{- range .env }}
{{- if has .name (list "POD" "NODE" "ZONE" "CAIRN_CLUSTER" "CAIRN_DATANODE_HOST" "CAIRN_NAMENODE_HOST" "CAIRN_MOUNT_INSTANCE" "CAIRN_JOURNAL") }}
  {{- fail (printf "env: the chart sets %s itself" .name) }}
{{- end }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes a tag, which may be empty. */}}
{{- define "cairn.image" -}}
{{- $image := (first .).Values.image -}}
image: {{ required "set image.repository to where you pushed the result of `make image`" $image.repository -}}
  :{{ coalesce (last .) $image.tag (first .).Chart.AppVersion }}
imagePullPolicy: {{ $image.pullPolicy }}
{{- end }}

{{- define "cairn.pod" -}}
enableServiceLinks: false
automountServiceAccountToken: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "cairn.restrictedPod" -}}
{{ include "cairn.pod" . }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise the kubelet visits every replica at each start.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "cairn.restrictedContainer" -}}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{- define "cairn.daemonPod" -}}
{{ include "cairn.pod" . }}
priorityClassName: {{ quote .Values.csi.priorityClassName }}
nodeSelector: {{ toJson .Values.csi.nodeSelector }}
tolerations: {{ toJson .Values.csi.tolerations }}
{{- end }}

{{- define "cairn.privilegedContainer" -}}
securityContext: {privileged: true, runAsUser: 0, runAsGroup: 0, readOnlyRootFilesystem: true}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The node's mount point and its sockets. Not below the kubelet's directory, which people delete recursively. */}}
{{- define "cairn.runtimeVolume" -}}
- name: runtime
  hostPath: {path: /run/cairn-csi/{{ .Values.csi.driverName }}, type: DirectoryOrCreate}
{{- end }}

{{/* Takes the holder of the certificate. */}}
{{- define "cairn.certificateVolume" -}}
- name: {{ last . }}-tls
  {{- if (first .).Values.secure }}
  secret: {secretName: {{ (first .).Release.Name }}-{{ last . }}, defaultMode: 0400}
  {{- else }}
  emptyDir: {}
  {{- end }}
{{- end }}

{{/* Makes `dfs` the superuser, by the certificate in /operator. */}}
{{- define "cairn.operatorEnvironment" -}}
- {name: CAIRN_CLUSTER, value: {{ include "cairn.namenodes" . | quote }}}
{{- if .Values.secure }}
- {name: CAIRN_CA, value: /operator/ca.pem}
- {name: CAIRN_CERTIFICATE, value: /operator/tls.crt}
- {name: CAIRN_KEY, value: /operator/tls.key}
{{- end }}
- {name: CAIRN_USER, value: root}
{{- end }}
