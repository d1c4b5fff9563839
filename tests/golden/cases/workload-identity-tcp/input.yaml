# A TCP port fails closed if its policy has a condition on workloads that names no exact caller.
apiVersion: gtm.internal/v1alpha1
kind: WorkloadIdentity
metadata: {name: default}
spec:
  enforce: true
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
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: db}
spec:
  ports: [{name: sql, port: 5432, protocol: TCP}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: db}
spec:
  selector: {matchLabels: {app: db}}
  rules: [{from: [{source: {namespaces: [shop]}}]}]
