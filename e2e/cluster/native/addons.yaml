# Cluster DNS and the storage classes of the native cluster.
apiVersion: v1
kind: ServiceAccount
metadata: {name: coredns, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: system:coredns}
rules:
  - {apiGroups: [""], resources: [endpoints, services, pods, namespaces], verbs: [list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: system:coredns}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: system:coredns}
subjects: [{kind: ServiceAccount, name: coredns, namespace: kube-system}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns, namespace: kube-system}
data:
  Corefile: |
    .:53 {
        errors
        ready
        kubernetes cluster.local in-addr.arpa ip6.arpa {
          pods insecure
          ttl 5
        }
    }
---
# One pod per machine, which serves only that machine, so that a killed machine does not affect the
# DNS of others. As with kubeadm, the cluster's own names are not cached.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: coredns, namespace: kube-system}
spec:
  selector: {matchLabels: {k8s-app: kube-dns}}
  template:
    metadata: {labels: {k8s-app: kube-dns}}
    spec:
      serviceAccountName: coredns
      dnsPolicy: Default
      containers:
        - name: coredns
          image: local.test/coredns:1
          imagePullPolicy: Never
          args: [-conf, /etc/coredns/Corefile]
          # Without a request, busy nodes would starve it, and then not find each other.
          resources: {requests: {cpu: 100m}}
          volumeMounts: [{name: config, mountPath: /etc/coredns}]
          readinessProbe: {httpGet: {path: /ready, port: 8181}, periodSeconds: 1}
      volumes: [{name: config, configMap: {name: coredns}}]
---
apiVersion: v1
kind: Service
metadata: {name: kube-dns, namespace: kube-system}
spec:
  clusterIP: 10.96.0.10
  internalTrafficPolicy: Local
  selector: {k8s-app: kube-dns}
  ports: [{name: dns, port: 53, protocol: UDP}, {name: dns-tcp, port: 53, protocol: TCP}]
---
# Every volume is a folder that belongs to the user of Trilith's images. As on kind, those of the default
# class can only be used on the machine of their first pod, like local disks.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: standard, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: trilith.dev/folder
parameters: {owner: "10001:10001"}
allowVolumeExpansion: true
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
---
# The same, but its claims cannot be expanded.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: fixed}
provisioner: trilith.dev/folder
parameters: {owner: "10001:10001"}
allowVolumeExpansion: false
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
---
# The volumes can be used in the zone of their first pod, like the disks of a cloud.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: zonal}
provisioner: trilith.dev/folder
parameters: {owner: "10001:10001", topology: topology.kubernetes.io/zone}
allowVolumeExpansion: true
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
---
# The volumes can be used on every machine, like network disks.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: network}
provisioner: trilith.dev/folder
parameters: {owner: "10001:10001"}
allowVolumeExpansion: true
reclaimPolicy: Delete
volumeBindingMode: Immediate
---
# The volumes are in memory and have the size of their claim, so they can fill up.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: limited}
provisioner: trilith.dev/folder
parameters: {owner: "10001:10001", limited: "true"}
allowVolumeExpansion: true
reclaimPolicy: Delete
volumeBindingMode: Immediate
