apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication:
  anonymous: {enabled: true}
  webhook: {enabled: false}
authorization: {mode: AlwaysAllow}
clusterDNS: [10.99.0.1]
clusterDomain: cluster.local
# The rest spares the emulated processors.
runtimeRequestTimeout: 10m
localStorageCapacityIsolation: false
makeIPTablesUtilChains: false
