# SPDX-License-Identifier: Apache-2.0
# The server and the clients of tcp_identity_stages.sh, which fills in the site and the server's label.
apiVersion: v1
kind: ServiceAccount
metadata: {name: db}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: orders}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: reports}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  selector: {app: db}
  ports: [{name: tcp, port: 6379, appProtocol: tcp}]
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {name: db}
---
apiVersion: v1
kind: Pod
metadata: {name: db, labels: {app: db, gtm.internal/inject: INJECT}}
spec:
  serviceAccountName: db
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: gtm-bookstore:1
      command: [redis-server, --save, "", --protected-mode, "no", --dir, /tmp, --dbfilename, SITE]
      # A periodic check would add to the server's connection count.
      startupProbe: {exec: {command: [redis-cli, ping]}, periodSeconds: 2, timeoutSeconds: 10, failureThreshold: 60}
---
apiVersion: v1
kind: Pod
metadata: {name: orders, labels: {gtm.internal/inject: enabled}}
spec:
  serviceAccountName: orders
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: "gtm-bookstore:1", command: [sleep, infinity]}]
---
apiVersion: v1
kind: Pod
metadata: {name: reports, labels: {gtm.internal/inject: enabled}}
spec:
  serviceAccountName: reports
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: "gtm-bookstore:1", command: [sleep, infinity]}]
---
apiVersion: v1
kind: Pod
metadata: {name: no-sidecar, labels: {gtm.internal/inject: disabled}}
spec:
  serviceAccountName: orders
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: "gtm-bookstore:1", command: [sleep, infinity]}]
