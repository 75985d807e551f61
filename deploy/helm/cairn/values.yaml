# See docs/guide/kubernetes.md.

image:
  # Where you pushed the result of `make image`. Required.
  repository: ""
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Whether `helm install` creates a new, empty cluster. Give it once, on the command line. Upgrades ignore it.
found: false

# TLS and tokens, with the Secrets of `create-secrets`. If false, every pod can act as the superuser.
secure: true

# Whether pods of one role need separate nodes. If false, all replicas of a file may be on one node.
antiAffinity: true

clusterDomain: cluster.local

# Whether the API server refuses changes that would lose the quorum, also from `helm template` and `helm rollback`.
# Needs Kubernetes 1.30 and cluster-wide rights. auto: from that version, if csi.enabled, which also needs such rights.
admissionPolicy: auto

# Whether to create the ResourceQuota that GKE demands for the priority classes system-*.
priorityQuota: true

# A ConfigMap whose keys `passwd` and `group` replace the image's accounts. Kerberos users get their groups from it.
accountsConfigMap: ""

# When a CronJob starts `dfs expire run` (docs/guide/expiry.md). Empty: never.
expirySchedule: "17 3 * * *"

zones:
  # Spreads the pods of each role over zones, and makes each datanode's zone its rack.
  enabled: false
  # The label of a pod that holds its node's zone. Empty: topology.kubernetes.io/zone, which needs Kubernetes 1.35.
  podLabel: ""

# The Service for clients.
service:
  # Empty: the name of the release. Otherwise give its DNS names to `create-secrets`.
  name: ""
  annotations: {}

namenode:
  # 1, 3 or 5. To change it, follow the guide.
  replicas: 3
  size: 20Gi
  # Empty: the default class.
  storageClass: ""
  # Keys of namenode.toml (docs/reference/configuration.md). `cluster` is read only when the cluster is founded.
  settings:
    # Fits the request for memory below. Raise both together.
    subscription_memory: 256 MiB
    cluster:
      # Longer than the restart of a pod.
      datanode_dead_after: 5m
  # Names of further Secrets, such as a keytab or an OIDC client secret. Each appears in /secrets/NAME.
  secrets: []
  # As in a container: each has a `name`, and a `value` or `valueFrom`.
  env: []
  # These two also apply to the Jobs for founding and expiry.
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""
  resources:
    requests: {cpu: 250m, memory: 1Gi}
  nodeSelector: {}
  tolerations: []

datanode:
  replicas: 3
  size: 100Gi
  storageClass: ""
  # Keys of datanode.toml.
  settings:
    # Fits the request for memory below. Without it, the default follows the limit, if there is one.
    write_memory: 256 MiB
  secrets: []
  env: []
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""
  resources:
    requests: {cpu: 250m, memory: 1Gi}
  nodeSelector: {}
  tolerations: []

csi:
  # The driver needs a namespace that admits privileged pods. The rest meets the restricted Pod Security Standard.
  enabled: true
  # Each release in a Kubernetes cluster needs its own.
  driverName: cairn.csi
  kubeletDirectory: /var/lib/kubelet
  # Images. An empty one leaves that sidecar and its permissions out.
  sidecars:
    provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
    resizer: registry.k8s.io/sig-storage/csi-resizer:v2.2.1
    snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.6.0
  # Runs the snapshotter and creates a VolumeSnapshotClass. Needs Kubernetes' snapshot controller and its CRDs.
  snapshots: false
  storageClass:
    # Also the name of the VolumeSnapshotClass. Empty: the name of the release.
    name: ""
    reclaimPolicy: Delete
    # mode, owner and group, as strings.
    parameters: {}
  mount:
    # Empty: image.tag.
    tag: ""
    # For `dfs mount -o`. Without wsync small files are faster; see docs/guide/volumes.md.
    options: [hard, wsync]
    # A directory on each node for the journal of a mount without wsync. Empty: each close commits.
    journalHostPath: ""
    # A mount that is killed at a memory limit breaks the open files of all pods on its node.
    resources:
      requests: {cpu: 100m, memory: 512Mi}
  # Of the controller, the mount and the node plugin.
  env: []
  podAnnotations: {}
  podLabels: {}
  # Of the mount and the node plugin. Volumes work only on nodes that run both.
  priorityClassName: system-node-critical
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{operator: Exists}]
