# SPDX-License-Identifier: Apache-2.0
# The public name of the demo application.
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web.shop.gtm.test]
  ports: [{name: http, port: 80}]
  dns: {ttl: {min: 5s, max: 10s}}
