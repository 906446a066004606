# A cluster for Redis clients, its table, and a user. Like every new cluster, it requires TLS and a
# user. The operator creates the Secret celery-trilith.
apiVersion: kv.trilith.dev/v1beta1
kind: KVCluster
metadata:
  name: jobs
spec:
  pools:
  - name: main
  listeners:
    redis: Enabled
---
# Redis clients know this table as database 0.
apiVersion: kv.trilith.dev/v1beta1
kind: KVTable
metadata:
  name: default
spec:
  cluster: jobs
---
apiVersion: kv.trilith.dev/v1beta1
kind: KVUser
metadata:
  name: celery
spec:
  cluster: jobs
  grants:
  - table: default
    rights: [Read, Write]
