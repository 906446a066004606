---
# Source: trilith/templates/deployment.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: trilith-operator
  namespace: trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: trilith-operator
      app.kubernetes.io/instance: trilith
---
# Source: trilith/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: trilith-operator
  namespace: trilith-system
  annotations:
    example.com/owner: ann
    example.com/role: operator
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
# Only pods that need the token mount it.
automountServiceAccountToken: false
---
# Source: trilith/templates/dashboard.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: trilith-dashboard
  namespace: trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    grafana_dashboard: "1"
    helm.sh/chart: trilith-0.1.0
    team: platform
data:
  trilith.json: |-
    {
     "uid": "trilith",
     "title": "Trilith",
     "tags": [
      "trilith"
     ],
     "timezone": "browser",
     "schemaVersion": 39,
     "version": 1,
     "refresh": "30s",
     "time": {
      "from": "now-1h",
      "to": "now"
     },
     "editable": true,
     "graphTooltip": 1,
     "templating": {
      "list": [
       {
        "name": "source",
        "type": "datasource",
        "query": "prometheus",
        "label": "Prometheus"
       },
       {
        "name": "namespace",
        "type": "query",
        "label": "Namespace",
        "datasource": {
         "type": "prometheus",
         "uid": "${source}"
        },
        "query": {
         "query": "label_values(trilith_build_info, namespace)",
         "refId": "namespace"
        },
        "includeAll": true,
        "multi": true,
        "allValue": ".*",
        "refresh": 2,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "node",
        "type": "query",
        "label": "Node",
        "datasource": {
         "type": "prometheus",
         "uid": "${source}"
        },
        "query": {
         "query": "label_values(trilith_build_info{namespace=~\"$namespace\"}, instance)",
         "refId": "node"
        },
        "includeAll": true,
        "multi": true,
        "allValue": ".*",
        "refresh": 2,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "annotations": {
      "list": []
     },
     "links": [],
     "panels": [
      {
       "id": 33,
       "type": "timeseries",
       "title": "Problems",
       "description": "Affected nodes and partitions. docs/operating/observability.md explains each kind.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 6,
        "w": 24,
        "x": 0,
        "y": 0
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "max by (namespace, job, kind, severity) (trilith_problems{namespace=~\"$namespace\"})",
         "legendFormat": "{{namespace}}/{{job}} {{kind}} ({{severity}})",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 1,
       "type": "row",
       "title": "Client operations",
       "gridPos": {
        "h": 1,
        "w": 24,
        "x": 0,
        "y": 6
       },
       "collapsed": false,
       "panels": []
      },
      {
       "id": 2,
       "type": "timeseries",
       "title": "Operations by protocol",
       "description": "Each operation of a pipeline or batch counts.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 7
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (protocol) (rate(trilith_operations_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{protocol}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 3,
       "type": "timeseries",
       "title": "Operations by table",
       "description": "The 10 busiest tables.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 7
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "topk(10, sum by (table) (rate(trilith_operations_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval])))",
         "legendFormat": "{{table}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 4,
       "type": "timeseries",
       "title": "Unsuccessful operations",
       "description": "Rejected: by a limit or as invalid. Failed: not executed because of a failure. Unknown: may have been executed.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 7
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (outcome) (rate(trilith_operations_total{namespace=~\"$namespace\", instance=~\"$node\", outcome=~\"rejected|failed|unknown\"}[$__rate_interval]))",
         "legendFormat": "{{outcome}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 5,
       "type": "timeseries",
       "title": "Latency (p50)",
       "description": "By protocol and operation.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 15
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "histogram_quantile(0.5, sum by (le, protocol, operation) (rate(trilith_operation_seconds_bucket{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval])))",
         "legendFormat": "{{protocol}} {{operation}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 6,
       "type": "timeseries",
       "title": "Latency (p99)",
       "description": "By protocol and operation.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 15
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "histogram_quantile(0.99, sum by (le, protocol, operation) (rate(trilith_operation_seconds_bucket{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval])))",
         "legendFormat": "{{protocol}} {{operation}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 7,
       "type": "timeseries",
       "title": "Operations in flight",
       "description": "Operations without a response yet.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 15
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (protocol) (trilith_operations_in_flight{namespace=~\"$namespace\", instance=~\"$node\"})",
         "legendFormat": "{{protocol}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 8,
       "type": "row",
       "title": "Connections",
       "gridPos": {
        "h": 1,
        "w": 24,
        "x": 0,
        "y": 23
       },
       "collapsed": false,
       "panels": []
      },
      {
       "id": 9,
       "type": "timeseries",
       "title": "Open connections",
       "description": "Connections to the HTTP, Redis and text listeners, and their limits.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 24
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance, protocols) (trilith_connections{namespace=~\"$namespace\", instance=~\"$node\"})",
         "legendFormat": "{{instance}} {{protocols}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        },
        {
         "refId": "B",
         "expr": "max(trilith_connections_max{namespace=~\"$namespace\", instance=~\"$node\"})",
         "legendFormat": "limit of all protocols",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 10,
       "type": "timeseries",
       "title": "Connection buffers",
       "description": "Incomplete requests and unread responses, and their limits.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 24
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance) (trilith_memory_used_bytes{part=\"requests\", namespace=~\"$namespace\", instance=~\"$node\"})",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        },
        {
         "refId": "B",
         "expr": "max(trilith_memory_budget_bytes{part=\"requests\", namespace=~\"$namespace\", instance=~\"$node\"})",
         "legendFormat": "limit",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 11,
       "type": "timeseries",
       "title": "Rejected connections",
       "description": "Too many connections, or too much buffered data.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 24
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (protocols) (rate(trilith_connections_rejected_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{protocols}}, connection limit",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        },
        {
         "refId": "B",
         "expr": "sum by (protocols) (rate(trilith_connection_memory_rejections_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{protocols}}, buffer limit",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 12,
       "type": "row",
       "title": "Replication",
       "gridPos": {
        "h": 1,
        "w": 24,
        "x": 0,
        "y": 32
       },
       "collapsed": false,
       "panels": []
      },
      {
       "id": 13,
       "type": "timeseries",
       "title": "Leaders",
       "description": "Leaders by node. They should be distributed evenly.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 33
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "trilith_leaders{namespace=~\"$namespace\", instance=~\"$node\"}",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 14,
       "type": "timeseries",
       "title": "Replicas",
       "description": "All replicas, and those of hibernated groups.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 33
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "trilith_replicas{namespace=~\"$namespace\", instance=~\"$node\"}",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        },
        {
         "refId": "B",
         "expr": "trilith_replicas_hibernating{namespace=~\"$namespace\", instance=~\"$node\"}",
         "legendFormat": "{{instance}}, hibernated",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 15,
       "type": "timeseries",
       "title": "Leader elections",
       "description": "Elections that each node has won. A stable cluster has none.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 33
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance) (increase(trilith_leaderships_won_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 16,
       "type": "timeseries",
       "title": "Commands per Raft entry",
       "description": "Commands are batched while the previous entry is being replicated.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 41
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance) (rate(trilith_commands_proposed_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval])) / sum by (instance) (rate(trilith_entries_proposed_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 17,
       "type": "timeseries",
       "title": "Entries applied",
       "description": "By node.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 41
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance) (rate(trilith_entries_applied_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 18,
       "type": "timeseries",
       "title": "Forwarded operations",
       "description": "Operations that were forwarded to the leader of their partition.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 41
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance) (rate(trilith_forwarded_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}} to others",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        },
        {
         "refId": "B",
         "expr": "sum by (instance) (rate(trilith_forwarded_here_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}} from others",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 26,
       "type": "timeseries",
       "title": "Maximum replication lag",
       "description": "Entries that the slowest follower does not have yet. A small lag is normal under load. A growing lag means that a node is down or too slow.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 49
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "trilith_follower_lag_max_entries{namespace=~\"$namespace\", instance=~\"$node\"}",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 27,
       "type": "timeseries",
       "title": "Replication lag by partition",
       "description": "The 10 partitions with the largest lag, and the node of the follower.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 49
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "topk(10, trilith_follower_lag_entries{namespace=~\"$namespace\", instance=~\"$node\"})",
         "legendFormat": "{{partition}} on {{node}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 28,
       "type": "timeseries",
       "title": "Apply lag",
       "description": "Committed entries that the slowest replica of each node has not applied yet.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 49
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "trilith_apply_lag_max_entries{namespace=~\"$namespace\", instance=~\"$node\"}",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 19,
       "type": "row",
       "title": "Disk and memory",
       "gridPos": {
        "h": 1,
        "w": 24,
        "x": 0,
        "y": 57
       },
       "collapsed": false,
       "panels": []
      },
      {
       "id": 20,
       "type": "timeseries",
       "title": "Log fsyncs",
       "description": "Each fsync covers the records of all waiting groups.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 58
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance) (rate(trilith_log_fsyncs_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 21,
       "type": "timeseries",
       "title": "Records per fsync",
       "description": "Records are batched while the previous fsync is in progress.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 58
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance) (rate(trilith_log_records_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval])) / sum by (instance) (rate(trilith_log_fsyncs_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 22,
       "type": "timeseries",
       "title": "Log write throughput",
       "description": "Bytes written to the Raft log.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 58
       },
       "fieldConfig": {
        "defaults": {
         "unit": "Bps",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance) (rate(trilith_log_bytes_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 23,
       "type": "timeseries",
       "title": "Free disk space",
       "description": "Writes are rejected when only a few percent are left.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 66
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "trilith_disk_free_bytes{namespace=~\"$namespace\", instance=~\"$node\"}",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 24,
       "type": "timeseries",
       "title": "Memory",
       "description": "Memory of the node process.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 66
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "trilith_memory_usage_bytes{namespace=~\"$namespace\", instance=~\"$node\"}",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 25,
       "type": "timeseries",
       "title": "Rejected requests",
       "description": "By the limit that has rejected them.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 66
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance, limit) (rate(trilith_limit_rejections_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval])) > 0",
         "legendFormat": "{{instance}}, {{limit}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 29,
       "type": "timeseries",
       "title": "Log fsync latency",
       "description": "The minimum latency of every write: p50 and p99.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 74
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "histogram_quantile(0.5, sum by (le, instance) (rate(trilith_log_fsync_seconds_bucket{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval])))",
         "legendFormat": "{{instance}} p50",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        },
        {
         "refId": "B",
         "expr": "histogram_quantile(0.99, sum by (le, instance) (rate(trilith_log_fsync_seconds_bucket{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval])))",
         "legendFormat": "{{instance}} p99",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 30,
       "type": "timeseries",
       "title": "State flush latency",
       "description": "Mean value. Flushes do not block requests, but show a slow disk.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 74
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance) (rate(trilith_state_flush_seconds_sum{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval])) / sum by (instance) (rate(trilith_state_flush_seconds_count{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 31,
       "type": "timeseries",
       "title": "Slow operations",
       "description": "The log of each node shows where the time was spent.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 74
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance, protocol) (rate(trilith_slow_operations_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}} {{protocol}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 32,
       "type": "timeseries",
       "title": "Trace spans",
       "description": "Dropped spans were rejected by the collector or exceeded the queue.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 82
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (instance) (rate(trilith_trace_spans_sent_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}} sent",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        },
        {
         "refId": "B",
         "expr": "sum by (instance) (rate(trilith_trace_spans_dropped_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}} dropped",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 34,
       "type": "timeseries",
       "title": "Compaction backlog",
       "description": "Bytes of the state that compactions must still rewrite. If it keeps growing, the disk is too slow for the writes.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 82
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "trilith_compaction_pending_bytes{namespace=~\"$namespace\", instance=~\"$node\"}",
         "legendFormat": "{{instance}}",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      },
      {
       "id": 35,
       "type": "timeseries",
       "title": "Compactions",
       "description": "Writes are slowed down if there are too many files in level 0, or if the backlog is too large.",
       "datasource": {
        "type": "prometheus",
        "uid": "${source}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 82
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "fillOpacity": 5,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "expr": "trilith_compactions_running{namespace=~\"$namespace\", instance=~\"$node\"}",
         "legendFormat": "{{instance}}, running",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        },
        {
         "refId": "B",
         "expr": "trilith_level0_files{namespace=~\"$namespace\", instance=~\"$node\"}",
         "legendFormat": "{{instance}}, files in level 0",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        },
        {
         "refId": "C",
         "expr": "sum by (instance) (rate(trilith_writes_slowed_total{namespace=~\"$namespace\", instance=~\"$node\"}[$__rate_interval]))",
         "legendFormat": "{{instance}}, slowed writes/s",
         "datasource": {
          "type": "prometheus",
          "uid": "${source}"
         }
        }
       ]
      }
     ]
    }
---
# Source: trilith/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trilith-trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
rules:
  - apiGroups: [""]
    resources: [nodes, persistentvolumes]
    verbs: [get, list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get, list, watch]
  - apiGroups: [kv.trilith.dev]
    resources: [kvclusters, kvtables, kvbackups]
    verbs: [get, list, watch, patch]
  - apiGroups: [kv.trilith.dev]
    resources: [kvclusters/status, kvtables/status, kvusers/status, kvbackups/status]
    verbs: [patch]
  # The user of the ServiceMonitor belongs to the operator.
  - apiGroups: [kv.trilith.dev]
    resources: [kvusers]
    verbs: [get, list, watch, create, patch]
  # Certificates and passwords. The operator cannot list Secrets.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, patch]
  # The deletion of a namespace drops no tables, users or backups.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # For owner references that block the deletion of the owner.
  - apiGroups: [kv.trilith.dev]
    resources: [kvclusters/finalizers, kvusers/finalizers]
    verbs: [update]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [configmaps, persistentvolumeclaims]
    verbs: [get, list, watch, create, patch, delete]
  # These are deleted together with their owner.
  - apiGroups: [""]
    resources: [services, serviceaccounts]
    verbs: [get, list, watch, create, patch]
  # StatefulSets create the pods. To restart a pod, the operator deletes it. A changed annotation updates the
  # certificates of a pod at once. The operator creates preflight pods, and those of nodes only in dry runs.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, create, patch, delete]
  # The pod of a dead node is marked as not ready, so that it leaves the Service.
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets/status]
    verbs: [patch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [monitoring.coreos.com]
    resources: [servicemonitors]
    verbs: [get, create, patch, delete]
  # The Events of a StatefulSet say why it cannot create a pod.
  - apiGroups: [""]
    resources: [events]
    verbs: [get, list, create, patch]
---
# Source: trilith/templates/user-roles.yaml
# Kubernetes adds these rules to its own roles view, edit and admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trilith-trilith-system-view
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    team: platform
rules:
  - apiGroups: [kv.trilith.dev]
    resources: [kvclusters, kvtables, kvusers, kvbackups, kvclusters/status, kvtables/status, kvusers/status, kvbackups/status]
    verbs: [get, list, watch]
  - apiGroups: [kv.trilith.dev]
    resources: [kvclusters/scale]
    verbs: [get]
---
# Source: trilith/templates/user-roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trilith-trilith-system-edit
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    team: platform
rules:
  - apiGroups: [kv.trilith.dev]
    resources: [kvclusters, kvtables, kvusers, kvbackups]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [kv.trilith.dev]
    resources: [kvclusters/scale]
    verbs: [update, patch]
---
# Source: trilith/templates/user-roles.yaml
# A controller of the Service Binding specification reads the name of a user's Secret.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trilith-trilith-system-service-binding
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    servicebinding.io/controller: "true"
    team: platform
rules:
  - apiGroups: [kv.trilith.dev]
    resources: [kvusers]
    verbs: [get, list, watch]
---
# Source: trilith/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: trilith-trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: trilith-trilith-system}
subjects:
  -
    kind: ServiceAccount
    name: trilith-operator
    namespace: trilith-system
---
# Source: trilith/templates/rbac.yaml
# The namespace of the operator: a Lease elects the leader among its replicas.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: trilith-leader
  namespace: trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [trilith-operator]
    verbs: [get, update]
  # The create verb cannot be limited by resourceNames.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
# Source: trilith/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: trilith-leader
  namespace: trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: trilith-leader}
subjects:
  -
    kind: ServiceAccount
    name: trilith-operator
    namespace: trilith-system
---
# Source: trilith/templates/metrics.yaml
apiVersion: v1
kind: Service
metadata:
  name: trilith-metrics
  namespace: trilith-system
  annotations:
    example.com/a: b
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/instance: trilith
  ports:
    - {name: http, port: 8080, targetPort: http}
---
# Source: trilith/templates/shop.yaml
apiVersion: v1
kind: Service
metadata:
  name: orders-shop
  namespace: trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/instance: orders
    app.kubernetes.io/name: trilith-shop
    cost-center: "42"
    team: platform
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/instance: orders
    app.kubernetes.io/name: trilith-shop
  ports:
    - {name: http, port: 80, targetPort: http}
---
# Source: trilith/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: trilith
  namespace: trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: trilith-operator
      app.kubernetes.io/instance: trilith
  template:
    metadata:
      annotations:
        example.com/owner: ann
        example.com/scrape: "no"
      labels:
        app.kubernetes.io/component: operator
        app.kubernetes.io/instance: trilith
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: trilith-operator
        app.kubernetes.io/version: 0.1.0
        cost-center: "42"
        helm.sh/chart: trilith-0.1.0
        team: storage
    spec:
      serviceAccountName: trilith-operator
      automountServiceAccountToken: true
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      priorityClassName: system-cluster-critical
      containers:
        - name: operator
          image: trilith-operator:0.1.0
          imagePullPolicy: Always
          args: [run]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: TRILITH_OPERATOR_HTTP, value: "[::]:8080"}
            - {name: TRILITH_OPERATOR_LEASE, value: trilith-operator}
            - {name: TRILITH_OPERATOR_NAMESPACES, value: ""}
            - {name: TRILITH_OPERATOR_NODE_IMAGE, value: "trilith-node:0.1.0"}
            - {name: TRILITH_OPERATOR_LOG_LEVEL, value: "info"}
            - {name: TRILITH_OPERATOR_LOG_FORMAT, value: "json"}
            - name: RUST_BACKTRACE
              value: "1"
          ports:
            - {name: http, containerPort: 8080}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - key: infra
          operator: Exists
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: trilith-operator
              app.kubernetes.io/instance: trilith
---
# Source: trilith/templates/shop.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders-shop
  namespace: trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/instance: orders
    app.kubernetes.io/name: trilith-shop
    cost-center: "42"
    team: platform
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/instance: orders
      app.kubernetes.io/name: trilith-shop
  template:
    metadata:
      annotations:
        example.com/owner: ann
      labels:
        app.kubernetes.io/instance: orders
        app.kubernetes.io/name: trilith-shop
        cost-center: "42"
        team: platform
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: shop
          image: trilith-shop:0.1.0
          imagePullPolicy: Always
          env:
            - {name: TRILITH_ENDPOINT, value: "orders.trilith-system.svc:7400"}
            - {name: SHOP_USER_FOLDER, value: /user}
            - {name: SHOP_LISTEN, value: "[::]:8000"}
            - {name: SHOP_TABLE_REPLICAS, value: "3"}
          ports:
            - {name: http, containerPort: 8000}
          # The shop listens once the cluster is ready.
          startupProbe:
            tcpSocket: {port: http}
            periodSeconds: 2
            failureThreshold: 300
          readinessProbe:
            httpGet: {path: /, port: http}
            periodSeconds: 5
          resources:
            requests: {cpu: 20m, memory: 32Mi}
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: user, mountPath: /user, readOnly: true}
      volumes:
        # The operator creates it once the cluster responds. Until then, the pod waits.
        - {name: user, secret: {secretName: orders-shop-trilith}}
---
# Source: trilith/templates/ingress.yaml
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: orders
  namespace: trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
spec:
  ingressClassName: nginx
  tls:
    - hosts:
      - kv.example.com
      secretName: kv
  rules:
    -
      host: "kv.example.com"
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: orders, port: {number: 7402}}}
---
# Source: trilith/templates/shop.yaml
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: orders-shop
  namespace: trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/instance: orders
    app.kubernetes.io/name: trilith-shop
    cost-center: "42"
    team: platform
spec:
  rules:
    -
      host: "shop.example.com"
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: orders-shop, port: {name: http}}}
---
# Source: trilith/templates/first-cluster.yaml
apiVersion: kv.trilith.dev/v1beta1
kind: KVCluster
metadata:
  name: orders
  namespace: trilith-system
  # It has data, so Helm never deletes it. To delete it: kubectl delete kvcluster orders
  annotations:
    example.com/owner: ann
    helm.sh/resource-policy: keep
  labels:
    cost-center: "42"
    team: platform
spec:
  config:
    allowed_hosts: kv.example.com
  inheritedMetadata:
    annotations:
      example.com/owner: ann
    labels:
      cost-center: "42"
      team: platform
  pools:
  - name: main
    storage:
      size: 10Gi
---
# Source: trilith/templates/first-cluster.yaml
apiVersion: kv.trilith.dev/v1beta1
kind: KVTable
metadata:
  name: default
  namespace: trilith-system
  annotations:
    example.com/owner: ann
    helm.sh/resource-policy: keep
  labels:
    cost-center: "42"
    team: platform
spec:
  cluster: orders
  partitions: 16
---
# Source: trilith/templates/shop.yaml
apiVersion: kv.trilith.dev/v1beta1
kind: KVUser
metadata:
  name: orders-shop
  namespace: trilith-system
  # Only the operator can delete it, which is uninstalled at the same time.
  annotations:
    example.com/owner: ann
    helm.sh/resource-policy: keep
  labels:
    cost-center: "42"
    team: platform
spec:
  cluster: orders
  grants:
    - {table: shop-goods, rights: [Read, Write, Alter]}
    - {table: shop-carts, rights: [Read, Write, Alter]}
    - {table: shop-orders, rights: [Read, Write, Alter]}
---
# Source: trilith/templates/alerts.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: trilith
  namespace: trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    release: prometheus
    team: platform
spec:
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
---
# Source: trilith/templates/metrics.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: trilith-operator
  namespace: trilith-system
  annotations:
    example.com/owner: ann
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    release: prometheus
    team: platform
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: trilith-operator
      app.kubernetes.io/instance: trilith
  endpoints:
    - {port: http, path: /metrics, interval: 30s}
---
# Source: trilith/templates/crds-upgrade.yaml
# Helm never updates existing CRDs. This Job does it before each upgrade, with a service account
# that has no other permissions and is deleted afterwards.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: trilith-crds
  namespace: trilith-system
  annotations:
    example.com/owner: ann
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-weight: "-10"
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
automountServiceAccountToken: false
---
# Source: trilith/templates/crds-upgrade.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trilith-crds-trilith-system
  annotations:
    example.com/owner: ann
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-weight: "-10"
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
rules:
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [kvclusters.kv.trilith.dev, kvtables.kv.trilith.dev, kvusers.kv.trilith.dev, kvbackups.kv.trilith.dev]
    verbs: [list, watch, patch]
  # The create verb cannot be limited by resourceNames.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [create]
---
# Source: trilith/templates/crds-upgrade.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: trilith-crds-trilith-system
  annotations:
    example.com/owner: ann
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-weight: "-9"
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: trilith-crds-trilith-system}
subjects:
  - {kind: ServiceAccount, name: trilith-crds, namespace: trilith-system}
---
# Source: trilith/templates/tests/ping.yaml
apiVersion: v1
kind: Pod
metadata:
  name: trilith-ping
  namespace: trilith-system
  # The pod is kept until the next test, for `helm test --logs`.
  annotations:
    example.com/owner: ann
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
  labels:
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/name: trilith-ping
    cost-center: "42"
    team: platform
spec:
  automountServiceAccountToken: false
  restartPolicy: Never
  securityContext:
    runAsNonRoot: true
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: ping
      image: trilith:0.1.0
      imagePullPolicy: Always
      args: [ping]
      env:
        - {name: TRILITH_ENDPOINT, value: "orders.trilith-system.svc:7400"}
        - {name: TRILITH_USER_FOLDER, value: /user}
      resources:
        requests: {cpu: 10m, memory: 16Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: user, mountPath: /user, readOnly: true}
  volumes:
    - {name: user, secret: {secretName: orders-ping-trilith}}
---
# Source: trilith/templates/crds-upgrade.yaml
apiVersion: batch/v1
kind: Job
metadata:
  name: trilith-crds
  namespace: trilith-system
  # A failed Job is kept, so that its log can be read.
  annotations:
    example.com/owner: ann
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: "0"
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    cost-center: "42"
    helm.sh/chart: trilith-0.1.0
    team: platform
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 280
  template:
    metadata:
      annotations:
        example.com/owner: ann
      labels:
        app.kubernetes.io/instance: trilith
        app.kubernetes.io/name: trilith-crds
        cost-center: "42"
        team: platform
    spec:
      serviceAccountName: trilith-crds
      automountServiceAccountToken: true
      restartPolicy: Never
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: crds
          image: trilith-operator:0.1.0
          imagePullPolicy: Always
          args: [crds, apply]
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - key: infra
          operator: Exists
---
# Source: trilith/templates/tests/ping.yaml
apiVersion: kv.trilith.dev/v1beta1
kind: KVUser
metadata:
  name: orders-ping
  namespace: trilith-system
  # It is created before the pod.
  annotations:
    example.com/owner: ann
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: "-1"
  labels:
    cost-center: "42"
    team: platform
spec:
  cluster: orders
