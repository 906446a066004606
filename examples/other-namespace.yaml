# The team in the namespace "billing" uses the cluster "orders" in the namespace "shop".
#
# The owner of the cluster declares the user, its rights, and the namespace that may get its Secret.
apiVersion: kv.trilith.dev/v1beta1
kind: KVUser
metadata:
  name: invoices
  namespace: shop
spec:
  cluster: orders
  # For the tokens of a ServiceAccount instead of a password:
  # authentication: {serviceAccounts: [billing/invoices]}
  grants:
  - table: default
    prefix: invoice/
    rights: [Read, Write]
  secret:
    copyTo: billing
---
# The team accepts the copy with an empty Secret. The operator fills it, and pods mount it as in user.yaml.
apiVersion: v1
kind: Secret
metadata:
  name: invoices-trilith
  namespace: billing
  annotations:
    kv.trilith.dev/copy-of: shop/invoices
