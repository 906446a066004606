# A Celery worker. It takes the address, the password and the CA from the Secret of its KVUser.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: celery
  labels: {app: celery}
spec:
  selector:
    matchLabels: {app: celery}
  template:
    metadata:
      labels: {app: celery}
    spec:
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: worker
        image: local.test/trilith-celery:dev
        env:
        - {name: TRILITH_USER_FOLDER, value: /user}
        volumeMounts:
        - {name: user, mountPath: /user, readOnly: true}
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
      volumes:
      - name: user
        secret: {secretName: celery-trilith}
