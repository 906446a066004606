# One small node for a laptop, without replication. The cluster is unavailable while the node restarts.
# Deleting the resources deletes the data.
apiVersion: kv.trilith.dev/v1beta1
kind: KVCluster
metadata:
  name: dev
spec:
  pools:
  - name: main
    replicas: 1
    resources:
      requests: { cpu: 50m, memory: 128Mi }
    storage:
      size: 1Gi
  # Everyone who reaches the port may do everything.
  security:
    mode: Open
  config:
    block_cache_bytes: 16MiB
    write_buffer_bytes: 16MiB
  updates:
    timeout: 2m
    allowUnavailable: SingleReplica
  claimRetention:
    whenDeleted: Delete
---
apiVersion: kv.trilith.dev/v1beta1
kind: KVTable
metadata:
  name: dev-default
spec:
  cluster: dev
  name: default
  partitions: 4
  replicas: 1
  deletionPolicy: Delete
