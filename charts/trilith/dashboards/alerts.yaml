# Alert rules. Each one describes the impact on clients and what to do.
groups:
  - name: trilith
    rules:
      - alert: TrilithUnavailable
        expr: min by (cluster_namespace, cluster) (trilith_operator_cluster_condition{type="Available", reason!~"Bootstrapping|Hibernated"}) < 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Some partitions of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} are unavailable"
          description: "`kubectl describe kvcluster` shows the reason. docs/operating/runbook.md explains what to do for each reason."
      - alert: TrilithDegraded
        expr: max by (cluster_namespace, cluster) (trilith_operator_cluster_condition{type="Degraded"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster }} is degraded"
          description: "The cluster tolerates fewer failures than usual, or a change was rolled back. `kubectl describe kvcluster` shows the reason."
      # A repair begins after ten minutes by default, and needs time to copy the replicas.
      - alert: TrilithNotFaultTolerant
        expr: max by (cluster_namespace, cluster) (trilith_operator_cluster_condition{type="FaultTolerant", reason!~"Bootstrapping|Hibernated"}) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster }} would not survive the loss of a machine"
          description: "Replicas are missing or share a machine, or a table has too few. `kubectl describe kvcluster` shows the reason in the condition FaultTolerant."
      # A cluster that never survived the loss of a zone is not meant to.
      - alert: TrilithZoneToleranceLost
        expr: |
          max by (cluster_namespace, cluster) (trilith_operator_cluster_survives{loss="zone"}) == 0
          and max by (cluster_namespace, cluster) (max_over_time(trilith_operator_cluster_survives{loss="zone"}[7d])) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster }} would no longer survive the loss of a zone"
          description: "Replicas are missing or share a zone. `kubectl describe kvcluster` names the zone in the condition FaultTolerant. Nodes move back once another zone has a free machine."
      - alert: TrilithStalled
        expr: max by (cluster_namespace, cluster) (trilith_operator_cluster_condition{type="Stalled"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The operator cannot continue with {{ $labels.cluster_namespace }}/{{ $labels.cluster }}"
          description: "The spec is invalid or cannot be applied, or a node cannot be replaced. `kubectl describe kvcluster` shows the cause in the condition Stalled."
      - alert: TrilithOperatorNoLeader
        expr: max by (namespace, service) (max_over_time(trilith_operator_is_leader[1d])) unless max by (namespace, service) (trilith_operator_is_leader) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The operator in {{ $labels.namespace }} has no leader"
          description: "Clusters keep running, but are not repaired or changed. Check the operator's pods and the Lease in its namespace."
      # The problems that the storage nodes report. `job` is the Service of the cluster. The intervals
      # cover a change of the metadata leader. Nodes that do not reach the metadata leader report what
      # they see themselves. This is critical only if they are a majority: otherwise they are isolated,
      # and the cluster works.
      - alert: TrilithCriticalProblem
        expr: |
          max by (namespace, job, kind, advice) (
            max_over_time(trilith_problems{severity="critical"}[1m])
            unless on (namespace, job, instance) (
              max_over_time(trilith_problems{kind="no_metadata_leader"}[1m])
              and on (namespace, job) (
                count by (namespace, job) (max_over_time(trilith_problems{kind="no_metadata_leader"}[1m]))
                <= 0.5 * count by (namespace, job) (trilith_build_info)
              )
            )
          ) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.job }}: {{ $labels.kind }} ({{ $value }} affected)"
          description: "{{ $labels.advice }} `trilith cluster status` shows what is affected."
      - alert: TrilithProblem
        expr: |
          max by (namespace, job, kind, advice) (
            max_over_time(trilith_problems{severity="warning"}[5m])
            or max_over_time(trilith_problems{kind="no_metadata_leader"}[5m])
          ) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.job }}: {{ $labels.kind }} ({{ $value }} affected)"
          description: "{{ $labels.advice }} `trilith cluster status` shows what is affected."
      - alert: TrilithDiskFillingUp
        expr: trilith_disk_free_bytes / trilith_disk_size_bytes < 0.25 and predict_linear(trilith_disk_free_bytes[6h], 24 * 3600) < 0.1 * trilith_disk_size_bytes
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be nearly full within a day"
          description: "Writes will then be rejected. Expand the volumes or add nodes before that."
      - alert: TrilithOutcomesUnknown
        expr: sum by (namespace) (rate(trilith_operations_total{outcome="unknown"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Writes in {{ $labels.namespace }} have unknown outcomes"
          description: "Partitions lose their leaders, or nodes do not respond in time. Check leader elections and disk latency. `trilith cluster status` shows unhealthy nodes and partitions."
      - alert: TrilithFrequentLeaderElections
        expr: sum by (namespace) (increase(trilith_leaderships_won_total[15m])) > 4 * sum by (namespace) (trilith_replicas) / 3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Partitions in {{ $labels.namespace }} change leaders frequently"
          description: "Heartbeats arrive too late, because nodes are overloaded, disks are slow or the network is unreliable."
      - alert: TrilithConnectionsRejected
        expr: sum by (namespace, instance, protocols) (rate(trilith_connections_rejected_total[5m]) + rate(trilith_connection_memory_rejections_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects connections ({{ $labels.protocols }})"
          description: "There are too many connections, or they buffer too much data. Check max_connections and max_connection_bytes, and look for clients that do not read their responses."
      - alert: TrilithSlowLogFsync
        expr: histogram_quantile(0.99, sum by (namespace, instance, le) (rate(trilith_log_fsync_seconds_bucket[5m]))) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Slow fsync of the Raft log on {{ $labels.instance }}"
          description: "Every write waits for an fsync on a majority of replicas. Check for other load on the disk, and its type: network disks are often the cause."
      - alert: TrilithWritesSlowed
        expr: sum by (namespace, instance) (rate(trilith_writes_slowed_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} slows writes down because compactions are behind"
          description: "The disk is too slow for the writes, or background_bytes_per_second is too low. Check the compaction backlog in the dashboard."
