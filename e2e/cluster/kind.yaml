# The configuration of kind. The workers, three by default, are appended with a zone each.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
# Nodes read their zone from a label of their pod. Before Kubernetes 1.35, that needs this feature gate.
featureGates: {PodTopologyLabelsAdmission: true}
nodes:
- role: control-plane
