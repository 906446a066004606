# A user, and an application that connects as this user. The operator creates the Secret
# checkout-trilith with the keys username, password, ca.crt, endpoint (our clients), grpc-target
# (generated gRPC stubs) and uri (REST). If the cluster has a Redis listener, there is also
# redis-uri. The keys type, provider, host and port are for Service Binding.
#
#   kubectl apply -f examples/user.yaml
#   kubectl exec deployment/checkout -- trilith put b 2
apiVersion: kv.trilith.dev/v1beta1
kind: KVUser
metadata:
  name: checkout
spec:
  cluster: orders
  # For a password of your own, in the key "password" of a Secret:
  # authentication: {passwordSecret: checkout-password}
  grants:
  - table: default
    rights: [Read, Write]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: checkout
  labels: {app: checkout}
spec:
  selector:
    matchLabels: {app: checkout}
  template:
    metadata:
      labels: {app: checkout}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
      # The command line from `make images` prints all changes. Replace it by your application.
      - name: checkout
        image: local.test/trilith:dev
        args: [watch, --table, default]
        env:
        - name: TRILITH_ENDPOINT
          valueFrom:
            secretKeyRef: {name: checkout-trilith, key: endpoint}
        - {name: TRILITH_USER_FOLDER, value: /user}
        volumeMounts:
        - {name: user, mountPath: /user, readOnly: true}
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
      volumes:
      - name: user
        secret: {secretName: checkout-trilith}
