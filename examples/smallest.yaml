# The minimal cluster: three nodes, each with a 10 GiB volume of the default storage class, and the
# table that clients use by default. It survives the loss of any one node.
#
#   kubectl apply -f examples/smallest.yaml
#   kubectl wait --for=condition=Ready kvcluster/orders kvtable/default

# [example]
apiVersion: kv.trilith.dev/v1beta1
kind: KVCluster
metadata:
  name: orders
spec:
  pools:
  - name: main
---
apiVersion: kv.trilith.dev/v1beta1
kind: KVTable
metadata:
  name: default
spec:
  cluster: orders
