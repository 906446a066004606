# A pod that authenticates with the token of its ServiceAccount, without a password. It prints a key of
# the cluster "orders". Replace "shop" by your namespace.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: report
  namespace: shop
---
apiVersion: kv.trilith.dev/v1beta1
kind: KVUser
metadata:
  name: report
  namespace: shop
spec:
  cluster: orders
  authentication:
    serviceAccounts: [report]
  grants:
  - rights: [Read]
---
apiVersion: v1
kind: Pod
metadata:
  name: report
  namespace: shop
spec:
  serviceAccountName: report
  automountServiceAccountToken: false
  restartPolicy: OnFailure
  securityContext: {runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001}
  containers:
  - name: report
    image: trilith:0.1.0
    args: [scan, --limit, "1"]
    env:
    - {name: TRILITH_ENDPOINT, value: "orders.shop.svc:7400"}
    - {name: TRILITH_USER_FOLDER, value: /user}
    volumeMounts:
    - {name: user, mountPath: /user, readOnly: true}
  volumes:
  - name: user
    projected:
      sources:
      - secret: {name: report-trilith}
      - serviceAccountToken: {path: password, audience: trilith/shop/orders, expirationSeconds: 3600}
