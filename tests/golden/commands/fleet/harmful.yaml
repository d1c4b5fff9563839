# Would break a service that has traffic.
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  http: [{route: [{destination: {host: web, subset: v9}}]}]
