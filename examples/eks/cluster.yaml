# Three nodes in three zones, behind a Network Load Balancer that only the VPC can reach.
apiVersion: kv.trilith.dev/v1beta1
kind: KVCluster
metadata:
  name: orders
  namespace: shop
spec:
  pools:
  - name: main
    resources:
      requests: { cpu: "1", memory: 4Gi }
      limits: { memory: 4Gi }
    storage:
      storageClassName: trilith
      size: 50Gi
      maxSize: 500Gi
  config:
    # The load balancer notices within 20 s that a node is about to stop.
    shutdown_delay: 25s
  listeners:
    alternativeNames: [kv.example.com]
    service:
      type: LoadBalancer
      loadBalancerClass: service.k8s.aws/nlb
      annotations:
        service.beta.kubernetes.io/aws-load-balancer-scheme: internal
        service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip
        service.beta.kubernetes.io/aws-load-balancer-healthcheck-protocol: http
        service.beta.kubernetes.io/aws-load-balancer-healthcheck-port: "7402"
        service.beta.kubernetes.io/aws-load-balancer-healthcheck-path: /readyz
        service.beta.kubernetes.io/aws-load-balancer-healthcheck-interval: "10"
        service.beta.kubernetes.io/aws-load-balancer-healthcheck-unhealthy-threshold: "2"
---
apiVersion: kv.trilith.dev/v1beta1
kind: KVTable
metadata:
  name: default
  namespace: shop
spec:
  cluster: orders
