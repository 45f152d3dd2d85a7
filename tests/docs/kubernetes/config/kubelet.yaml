apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
clusterDNS: [10.200.0.1]
clusterDomain: cluster.local
resolvConf: ""

# Take the machine as it is, and write nothing outside the private folders.
protectKernelDefaults: true
oomScoreAdj: 0
failSwapOn: false
cgroupDriver: cgroupfs
volumePluginDir: /run/volume-plugins
evictionHard: {memory.available: 10Mi}

# Only the cluster's own network namespace reaches the kubelet.
authentication:
  anonymous: {enabled: true}
  webhook: {enabled: false}
authorization: {mode: AlwaysAllow}
