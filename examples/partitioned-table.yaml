# A table for the cluster of smallest.yaml that spreads over its nodes. It has at least four partitions,
# and is split further by load and size. The keys of a transaction must share a {tag}.
#
#   kubectl apply -f examples/smallest.yaml -f examples/partitioned-table.yaml

# [example]
apiVersion: kv.trilith.dev/v1beta1
kind: KVTable
metadata:
  name: carts
spec:
  cluster: orders
  partitions: 4
