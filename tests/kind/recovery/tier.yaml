# SPDX-License-Identifier: Apache-2.0
# The front end or the API. recovery_stages.sh fills in the words in capitals.
apiVersion: apps/v1
kind: Deployment
metadata: {name: TIER}
spec:
  replicas: REPLICAS
  selector: {matchLabels: {app: TIER}}
  template:
    metadata: {labels: {app: TIER}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: shop, configMap: {name: shop}}]
      containers:
        - name: TIER
          image: gtm.test/postgresql:15
          command: [python3, /shop/tier.py, TIER, SITE]
          volumeMounts: [{name: shop, mountPath: /shop}]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 3, timeoutSeconds: 10}
          resources: {requests: {cpu: 10m}}
---
apiVersion: v1
kind: Service
metadata: {name: TIER}
spec:
  selector: {app: TIER}
  ports: [{name: http, port: 80, targetPort: 8080, appProtocol: http}]
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {name: TIER}
