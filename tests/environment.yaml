# The programs of tests/cluster, and those of the tests that need kubectl and helm.
channels: [conda-forge]
dependencies:
# With the kubelet. `.ci/run --full` also runs 1.33.4, the oldest supported version.
- kubernetes-server=1.34.3
- kubernetes-client=1.34.3
- etcd
- prometheus
- kubernetes-helm
- argocd-cli
- redis-server
