# The configuration of kind. The workers, three by default, are appended with a zone each.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
# Nodes read their zone from a label of their pod. Before Kubernetes 1.35, that needs this feature gate.
featureGates: {PodTopologyLabelsAdmission: true}
# Machines are reported as NotReady after 40 s, so that the operator acts first. The cluster need not
# survive a crash of the host, so etcd does not sync. On a busy host, a leader would lose its Lease and exit.
kubeadmConfigPatches:
- |
  kind: ClusterConfiguration
  controllerManager: {extraArgs: {node-monitor-grace-period: 40s, leader-elect: "false"}}
  scheduler: {extraArgs: {leader-elect: "false"}}
  etcd: {local: {extraArgs: {unsafe-no-fsync: "true"}}}
nodes:
- role: control-plane
