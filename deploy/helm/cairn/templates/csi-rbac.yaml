{{- /* What the sidecars may do. Cairn's own containers never call the API server. */}}
{{- if .Values.csi.enabled }}
{{- $name := printf "%s-controller" .Values.csi.driverName }}
{{- $sidecars := .Values.csi.sidecars }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "cairn.metadata" (list . "csi-controller") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
rules:
  - {apiGroups: [""], resources: [events], verbs: [create, update, patch]}
  {{- if or $sidecars.provisioner $sidecars.resizer }}
  - {apiGroups: [""], resources: [persistentvolumes, persistentvolumeclaims], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [patch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses, volumeattributesclasses], verbs: [get, list, watch]}
  {{- end }}
  {{- if $sidecars.provisioner }}
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [create, delete]}
  # Finalizers protect the source of a clone or a restore.
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [update]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [get, list, watch, update]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [get, list, watch]}
  {{- end }}
  {{- if $sidecars.resizer }}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
  {{- end }}
  {{- if and .Values.csi.snapshots $sidecars.snapshotter }}
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshotclasses, volumesnapshotcontents]
    verbs: [get, list, watch]
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshotcontents, volumesnapshotcontents/status]
    verbs: [update, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }}-csi-controller, namespace: {{ quote .Release.Namespace }}}
{{- end }}
