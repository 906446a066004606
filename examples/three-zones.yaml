# Six nodes in three zones, with one pool per zone. The replicas of a partition are in different zones,
# so the cluster survives the loss of a zone. The pools share `replicas` evenly. The names of the zones
# are the values of the label topology.kubernetes.io/zone on your machines.
apiVersion: kv.trilith.dev/v1beta1
kind: KVCluster
metadata:
  name: sessions
spec:
  replicas: 6
  pools:
  - name: a
    zone: zone-1
    resources: &resources
      requests: { cpu: "1", memory: 4Gi }
      limits: { memory: 4Gi }
    storage: &storage
      size: 100Gi
      # storageClassName: fast
  - name: b
    zone: zone-2
    resources: *resources
    storage: *storage
  - name: c
    zone: zone-3
    resources: *resources
    storage: *storage
  # Caches and buffers are sized from the memory limit above: see docs/operating/tuning.md.
  config:
    compression: zstd
  updates:
    timeout: 15m
  # Plans are shown in the status and must be approved: see docs/operating/operator.md.
  rebalance:
    mode: Manual
    concurrentMoves: 4
    bytesPerSecond: 50Mi
  repair:
    delay: 30m
  monitoring:
    serviceMonitor: Enabled
  networkPolicy:
    mode: Enabled
    clients:
    - podSelector:
        matchLabels:
          uses: sessions
---
apiVersion: kv.trilith.dev/v1beta1
kind: KVTable
metadata:
  name: sessions
spec:
  cluster: sessions
  partitions: 32
  buckets: 256
  replicas: 3
  defaultTtl: 24h
