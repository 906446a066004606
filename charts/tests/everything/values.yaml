# Every feature enabled.
image: {pullPolicy: Always}
commonLabels: {cost-center: "42", team: platform}
commonAnnotations: {example.com/owner: ann}
operator:
  replicas: 2
  extraEnv: [{name: RUST_BACKTRACE, value: "1"}]
  podLabels: {team: storage}
  podAnnotations: {example.com/scrape: "no"}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{key: infra, operator: Exists}]
  priorityClassName: system-cluster-critical
metrics:
  service: {annotations: {example.com/a: b}}
  serviceMonitor: {enabled: true, labels: {release: prometheus}}
  dashboard: {enabled: true}
  alerts: {enabled: true, labels: {release: prometheus}}
serviceAccount: {annotations: {example.com/role: operator}}
cluster: {create: true, name: orders}
table: {create: true, spec: {partitions: 16}}
ingress:
  enabled: true
  className: nginx
  host: kv.example.com
  tls: [{hosts: [kv.example.com], secretName: kv}]
shop: {enabled: true, ingress: {enabled: true, host: shop.example.com}}
