# Has validation errors.
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: bad}
spec:
  hosts: [not a host]
  portz: []
