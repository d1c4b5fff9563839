# SPDX-License-Identifier: Apache-2.0
# The callers of sidecar_stages.sh, which fills in IMAGE. Only their namespace's label mentions gtm.
apiVersion: v1
kind: ServiceAccount
metadata: {name: orders, labels: {app: orders}}
---
apiVersion: v1
kind: Pod
metadata: {name: orders, labels: {app: orders}}
spec:
  serviceAccountName: orders
  terminationGracePeriodSeconds: 1
  containers: [{name: caller, image: "IMAGE", command: [sleep, infinity]}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: report, labels: {app: report}}
spec:
  backoffLimit: 0
  template:
    metadata: {labels: {app: report}}
    spec:
      restartPolicy: Never
      containers:
        - name: caller
          image: IMAGE
          command: [python, /caller/caller.py, "3"]
          env: [{name: SERVICE_HOST, value: web.shop.svc.cluster.local}]
          volumeMounts: [{name: caller, mountPath: /caller}]
      volumes: [{name: caller, configMap: {name: caller}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: load, labels: {app: load}}
spec:
  selector: {matchLabels: {app: load}}
  template:
    metadata: {labels: {app: load}}
    spec:
      terminationGracePeriodSeconds: 60
      containers:
        - name: caller
          image: IMAGE
          command: [python, /caller/caller.py, "7200", /tmp/stop]
          env: [{name: SERVICE_HOST, value: web.shop.svc.cluster.local}]
          # Requests continue while the pod terminates, so the sidecar must stop last.
          lifecycle: {preStop: {exec: {command: [sh, -c, "sleep 10; touch /tmp/stop; sleep 30"]}}}
          volumeMounts: [{name: caller, mountPath: /caller}]
      volumes: [{name: caller, configMap: {name: caller}}]
