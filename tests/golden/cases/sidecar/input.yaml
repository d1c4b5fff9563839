# The inbound HTTP and TCP ports of a service's sidecars, with a policy on the caller.
apiVersion: gtm.internal/v1alpha1
kind: WorkloadIdentity
metadata: {name: default}
spec:
  meshes:
  - trustDomain: workloads.test
    trustBundle: |
      -----BEGIN CERTIFICATE-----
      MIIBdTCCARugAwIBAgIUaShUeiHtojxdO9HijXHE8JHVhAYwCgYIKoZIzj0EAwIw
      DzENMAsGA1UEAwwEbm9uZTAgFw0yNjEyMjYwNzIxMDBaGA8yMTI2MTIwMjA3MjEw
      MFowDzENMAsGA1UEAwwEbm9uZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABOmT
      9doWktpNbb6UXSP+r0RfDuNQW8GIEonpooQNA94T4qVi1NAU/wJdMwe0fjZAcgIN
      DG26lgZS8+5aMY6NCK2jUzBRMB0GA1UdDgQWBBQNwJLGh6vffxMIWYn1O1HaXb0Z
      RDAfBgNVHSMEGDAWgBQNwJLGh6vffxMIWYn1O1HaXb0ZRDAPBgNVHRMBAf8EBTAD
      AQH/MAoGCCqGSM49BAMCA0gAMEUCIQCve1qhzWAs6LkuX7a91ulZGQzJZvU6Lwk/
      InS/WV8EvQIgPerX2kerKcyo8Qpz6YlY9vBSG6oaZky9nkpwJ9YNz24=
      -----END CERTIFICATE-----
---
apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {namespace: shop, name: web}
spec:
  workloadSelector: {labels: {app: web}}
  ingress:
  - {port: {number: 9080, protocol: HTTP}, defaultEndpoint: "127.0.0.1:8080"}
  - {port: {number: 9090, protocol: TCP}, defaultEndpoint: "[::1]:8090"}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec:
  rules: [{from: [{source: {principals: [cluster.local/ns/shop/sa/orders]}}]}]
