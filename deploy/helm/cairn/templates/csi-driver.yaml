{{- /* The driver and its classes, as Kubernetes knows them. */}}
{{- if .Values.csi.enabled }}
{{- $class := .Values.csi.storageClass }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.csi.driverName }}
spec:
  attachRequired: false
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ $class.name | default .Release.Name | quote }}
provisioner: {{ .Values.csi.driverName }}
reclaimPolicy: {{ $class.reclaimPolicy }}
allowVolumeExpansion: {{ not (empty .Values.csi.sidecars.resizer) }}
{{- with $class.parameters }}
parameters: {{ toJson . }}
{{- end }}
{{- if .Values.csi.snapshots }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ $class.name | default .Release.Name | quote }}
driver: {{ .Values.csi.driverName }}
deletionPolicy: {{ $class.reclaimPolicy }}
{{- end }}
{{- end }}
