# Scales the cluster of smallest.yaml by the processor time of its nodes. This needs the metrics server.
# The manifest of the cluster must not contain `replicas`, or each apply would undo the scaling.
# The table `default` stays in one partition, so new nodes only help other tables.
#
#   kubectl apply -f examples/smallest.yaml -f examples/partitioned-table.yaml -f examples/autoscaler.yaml
#   kubectl get hpa orders
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: orders
spec:
  scaleTargetRef:
    apiVersion: kv.trilith.dev/v1beta1
    kind: KVCluster
    name: orders
  # At least the replicas of each table, and enough nodes for all data: the autoscaler knows neither.
  minReplicas: 3
  maxReplicas: 9
  metrics:
  - type: ContainerResource
    containerResource:
      container: node
      name: cpu
      # About 70 % of the processor time that a node can get.
      target:
        type: AverageValue
        averageValue: 700m
  # Each change moves data, which also takes processor time. So changes are rare, and the cluster has
  # time to finish one before the next.
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 180
      policies:
      - { type: Pods, value: 3, periodSeconds: 600 }
    scaleDown:
      stabilizationWindowSeconds: 3600
      policies:
      - { type: Pods, value: 1, periodSeconds: 1800 }
