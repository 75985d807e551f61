{{- /* The namenodes and the datanodes: settings, DNS names, pods and a disruption budget for each role. */}}
{{- if gt (len .Release.Name) 37 }}
  {{- fail "the name of the release may have at most 37 characters, because labels of pods contain it" }}
{{- end }}
{{- if eq (toString .Values.enabled) "false" }}
  {{- fail "`enabled: false` takes effect only as the `condition` of a parent chart's dependency" }}
{{- end }}
{{- $zones := .Values.zones | default dict }}
{{- if and $zones.enabled (not $zones.podLabel) (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
  {{- fail "before Kubernetes 1.35 pods do not get their node's zone: provide a label with it, and set zones.podLabel" }}
{{- end }}
{{- if and $zones.enabled (.Values.datanode.settings).rack }}
  {{- fail "set either zones.enabled or datanode.settings.rack" }}
{{- end }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.secure }}
{{- range $role, $ports := dict "namenode" (dict "rpc" 9000 "http" 9870) "datanode" (dict "rpc" 9866 "http" 9864) }}
{{- $values := index $.Values $role }}
{{- $this := list $ $role }}
{{- $name := printf "%s-%s" $.Release.Name $role }}
{{- $settings := include "cairn.settings" $this }}
{{- $hasRack := and $zones.enabled (eq $role "datanode") }}
{{- with ($values.settings).listen }}
  {{- if not (regexMatch (printf `^(0\.0\.0\.0|\[::\])?(:%d)?$` $ports.rpc) .) }}
    {{- fail (printf "%s.settings.listen must be a wildcard address with port %d, where other pods connect" $role $ports.rpc) }}
  {{- end }}
{{- end }}
{{- range append (($values.settings).volumes | default list) ($values.settings).directory | compact }}
  {{- if regexMatch `^/var/tmp(/|$)` (clean (toString .)) }}
    {{- fail (printf "%s.settings: %s is deleted with the pod; its disk is /data" $role .) }}
  {{- end }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata: {{- include "cairn.metadata" $this | nindent 2 }}
spec:
  clusterIP: None
  # A pod becomes ready only after its peers have reached it by name.
  publishNotReadyAddresses: true
  selector: {{- include "cairn.labels" $this | nindent 4 }}
  ports:
    - {name: rpc, port: {{ $ports.rpc }}}
    - {name: web, port: {{ $ports.http }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "cairn.metadata" $this | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "cairn.labels" $this | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "cairn.metadata" $this | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $values.replicas }}
  # No pod is ready without a quorum. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "cairn.labels" $this | nindent 6 }}
  template:
    metadata:
      # Each pod carries its settings. From a shared file, a bad one would reach every container that restarts.
      {{- include "cairn.podMetadata" (list $ $role $values (dict "cairn/settings" $settings)) | nindent 6 }}
    spec:
      {{- include "cairn.restrictedPod" $ | nindent 6 }}
      nodeSelector: {{ toJson $values.nodeSelector }}
      tolerations: {{ toJson $values.tolerations }}
      {{- with $values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- if $zones.enabled }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- include "cairn.labels" $this | nindent 14 }}
      {{- end }}
      {{- if $.Values.antiAffinity }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "cairn.labels" $this | nindent 18 }}
      {{- end }}
      containers:
        - name: {{ $role }}
          {{- include "cairn.image" (list $ "") | nindent 10 }}
          {{- include "cairn.restrictedContainer" $ | nindent 10 }}
          args:
            - {{ $role }}
            - --config=/etc/cairn/{{ $role }}.toml
            # guard.yaml expects this argument in third place.
            - --advertise=$(POD).{{ $name }}.{{ include "cairn.domain" $ }}:{{ $ports.rpc }}
            {{- if $hasRack }}
            - --rack=/$(ZONE)
            {{- end }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            {{- if eq $role "namenode" }}
            # For `kubectl exec`. A namenode gains no power by it: it holds the key that signs tokens.
            {{- include "cairn.operatorEnvironment" $ | nindent 12 }}
            - {name: CAIRN_NAMENODE_HOST, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            {{- else if not ($values.settings).host }}
            # Not a flag, which an older image would refuse.
            - {name: CAIRN_DATANODE_HOST, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            {{- end }}
            {{- if $hasRack }}
            - name: ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['{{ $zones.podLabel | default "topology.kubernetes.io/zone" }}']"}
            {{- end }}
            {{- include "cairn.siteEnvironment" $values | indent 12 }}
          ports:
            - {name: rpc, containerPort: {{ $ports.rpc }}}
            - {name: web, containerPort: {{ $ports.http }}}
          # HTTP is served once the Raft log or the replicas are read, which may take an hour.
          startupProbe:
            httpGet: {path: /healthz, port: web, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /healthz, port: web, scheme: {{ $scheme }}}
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 4
          readinessProbe:
            httpGet: {path: /readyz/node, port: web, scheme: {{ $scheme }}}
            # DNS serves a replaced pod's old address for 30 s, so it reaches its peers before they reach it.
            # Disruption budgets would ignore minReadySeconds.
            initialDelaySeconds: 60
            timeoutSeconds: 5
          resources: {{ toJson $values.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: settings, mountPath: /etc/cairn}
            # Kerberos keeps its replay cache here.
            - {name: scratch, mountPath: /var/tmp}
            - {name: {{ $role }}-tls, mountPath: /tls}
            {{- if eq $role "namenode" }}
            - {name: operator-tls, mountPath: /operator}
            {{- end }}
            {{- range $index, $secret := $values.secrets }}
            - {name: secret-{{ $index }}, mountPath: /secrets/{{ $secret }}}
            {{- end }}
            {{- if $.Values.accountsConfigMap }}
            - {name: accounts, mountPath: /etc/passwd, subPath: passwd}
            - {name: accounts, mountPath: /etc/group, subPath: group}
            {{- end }}
      volumes:
        - name: settings
          downwardAPI:
            items: [{path: {{ $role }}.toml, fieldRef: {fieldPath: "metadata.annotations['cairn/settings']"}}]
        {{- with $.Values.accountsConfigMap }}
        - name: accounts
          configMap: {name: {{ quote . }}, items: [{key: passwd, path: passwd}, {key: group, path: group}]}
        {{- end }}
        - {name: scratch, emptyDir: {}}
        {{- include "cairn.certificateVolume" $this | nindent 8 }}
        {{- if eq $role "namenode" }}
        {{- include "cairn.certificateVolume" (list $ "operator") | nindent 8 }}
        {{- end }}
        {{- range $index, $secret := $values.secrets }}
        - {name: secret-{{ $index }}, secret: {secretName: {{ quote $secret }}, defaultMode: 0400}}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $values.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote $values.size }}}
{{- end }}
