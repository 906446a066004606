# Tests of the alert rules: `promtool test rules charts/tests/alerts.yaml`.
rule_files: [../trilith/dashboards/alerts.yaml]
evaluation_interval: 15s
tests:
  - name: One of three nodes is isolated. The metadata leader reports a full disk.
    interval: 15s
    input_series:
      - {series: 'trilith_build_info{namespace="shop", job="orders", instance="node-1"}', values: 1x80}
      - {series: 'trilith_build_info{namespace="shop", job="orders", instance="node-2"}', values: 1x80}
      - {series: 'trilith_build_info{namespace="shop", job="orders", instance="node-3"}', values: 1x80}
      - {series: 'trilith_problems{namespace="shop", job="orders", instance="node-1", kind="disk_nearly_full", severity="critical"}', values: 1x80}
      - {series: 'trilith_problems{namespace="shop", job="orders", instance="node-3", kind="no_metadata_leader", severity="critical"}', values: 1x80}
      - {series: 'trilith_problems{namespace="shop", job="orders", instance="node-3", kind="no_leader", severity="critical"}', values: 8x80}
    promql_expr_test:
      - expr: count by (alertname, kind) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="TrilithCriticalProblem", kind="disk_nearly_full"}', value: 1}
          - {labels: '{alertname="TrilithProblem", kind="no_metadata_leader"}', value: 1}
  - name: Two of three nodes have no metadata leader.
    interval: 15s
    input_series:
      - {series: 'trilith_build_info{namespace="shop", job="orders", instance="node-1"}', values: 1x80}
      - {series: 'trilith_build_info{namespace="shop", job="orders", instance="node-2"}', values: 1x80}
      - {series: 'trilith_build_info{namespace="shop", job="orders", instance="node-3"}', values: 1x80}
      - {series: 'trilith_problems{namespace="shop", job="orders", instance="node-2", kind="no_metadata_leader", severity="critical"}', values: 1x80}
      - {series: 'trilith_problems{namespace="shop", job="orders", instance="node-3", kind="no_metadata_leader", severity="critical"}', values: 1x80}
    promql_expr_test:
      - expr: count by (alertname, kind) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="TrilithCriticalProblem", kind="no_metadata_leader"}', value: 1}
  - name: A stalled cluster has its own alert, and hides no other.
    interval: 1m
    input_series:
      - {series: 'trilith_operator_cluster_condition{cluster_namespace="shop", cluster="serving", type="Stalled", reason="Invalid"}', values: 1x40}
      - {series: 'trilith_operator_cluster_condition{cluster_namespace="shop", cluster="serving", type="Available", reason="AsDeclared"}', values: 1x40}
      - {series: 'trilith_operator_cluster_condition{cluster_namespace="shop", cluster="degraded", type="Stalled", reason="Invalid"}', values: 1x40}
      - {series: 'trilith_operator_cluster_condition{cluster_namespace="shop", cluster="degraded", type="Degraded", reason="PodFailing"}', values: 1x40}
      - {series: 'trilith_operator_cluster_condition{cluster_namespace="shop", cluster="unknown", type="Stalled", reason="Invalid"}', values: 1x40}
      - {series: 'trilith_operator_cluster_condition{cluster_namespace="shop", cluster="unknown", type="Available", reason="Invalid"}', values: -1x40}
      - {series: 'trilith_operator_cluster_condition{cluster_namespace="shop", cluster="valid", type="Stalled", reason="AsDeclared"}', values: 0x40}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="TrilithStalled", cluster="serving"}', value: 1}
          - {labels: '{alertname="TrilithStalled", cluster="degraded"}', value: 1}
          - {labels: '{alertname="TrilithDegraded", cluster="degraded"}', value: 1}
          - {labels: '{alertname="TrilithStalled", cluster="unknown"}', value: 1}
          - {labels: '{alertname="TrilithUnavailable", cluster="unknown"}', value: 1}
  - name: Only a cluster that has survived the loss of a zone is expected to.
    interval: 1m
    input_series:
      - {series: 'trilith_operator_cluster_survives{cluster_namespace="shop", cluster="crowded", loss="zone"}', values: 1x3 0x40}
      - {series: 'trilith_operator_cluster_survives{cluster_namespace="shop", cluster="repaired", loss="zone"}', values: 1x3 0x15 1x30}
      - {series: 'trilith_operator_cluster_survives{cluster_namespace="shop", cluster="one-zone", loss="zone"}', values: 0x40}
      - {series: 'trilith_operator_cluster_survives{cluster_namespace="shop", cluster="one-zone", loss="machine"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="TrilithZoneToleranceLost", cluster="crowded"}', value: 1}
  - name: Only a lasting lack of fault tolerance is reported, also if its reason changes.
    interval: 1m
    input_series:
      - {series: 'trilith_operator_cluster_condition{cluster_namespace="shop", cluster="crowded", type="FaultTolerant", reason="UnderReplicated"}', values: 0x19 stale}
      - {series: 'trilith_operator_cluster_condition{cluster_namespace="shop", cluster="crowded", type="FaultTolerant", reason="SharedMachine"}', values: _x20 0x20}
      - {series: 'trilith_operator_cluster_condition{cluster_namespace="shop", cluster="repairing", type="FaultTolerant", reason="UnderReplicated"}', values: _x20 0x20}
      - {series: 'trilith_operator_cluster_condition{cluster_namespace="shop", cluster="spread", type="FaultTolerant", reason="AsDeclared"}', values: 1x40}
      - {series: 'trilith_operator_cluster_condition{cluster_namespace="shop", cluster="stopped", type="FaultTolerant", reason="Hibernated"}', values: 0x40}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="TrilithNotFaultTolerant", cluster="crowded"}', value: 1}
