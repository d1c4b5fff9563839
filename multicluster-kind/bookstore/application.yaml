# SPDX-License-Identifier: Apache-2.0
# An nginx front end, an API, a database and a client. `gtm-db` is the Service that leads to the active database.
apiVersion: v1
kind: Namespace
metadata: {name: bookstore}
---
apiVersion: v1
kind: Service
metadata: {namespace: bookstore, name: front}
spec:
  selector: {app: front}
  ports: [{name: http, port: 8080, appProtocol: http}]
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {namespace: bookstore, name: front}
---
apiVersion: v1
kind: Service
metadata: {namespace: bookstore, name: api}
spec:
  selector: {app: api}
  ports: [{name: http, port: 8080, appProtocol: http}]
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {namespace: bookstore, name: api}
---
apiVersion: v1
kind: Service
metadata: {namespace: bookstore, name: db}
spec:
  selector: {app: db}
  ports: [{name: tcp, port: 6379, appProtocol: tcp}]
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {namespace: bookstore, name: db}
---
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: bookstore, name: front}
spec:
  selector: {matchLabels: {app: front}}
  template:
    metadata: {labels: {app: front}}
    spec:
      terminationGracePeriodSeconds: 5
      containers:
        - name: front
          image: gtm-bookstore:1
          resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 128Mi}}
          command: [/usr/sbin/nginx, -e, stderr, -c, /app/nginx.conf]
          readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 3, timeoutSeconds: 5}
---
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: bookstore, name: api}
spec:
  selector: {matchLabels: {app: api}}
  template:
    metadata: {labels: {app: api}}
    spec:
      terminationGracePeriodSeconds: 20
      containers:
        - name: api
          image: gtm-bookstore:1
          resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 128Mi}}
          command: [python, api.py, "0.0.0.0:8080", "redis://gtm-db:6379"]
          readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 3, timeoutSeconds: 5}
          # Keep serving until the gateways know that this pod is stopping.
          lifecycle: {preStop: {exec: {command: [sleep, "15"]}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {namespace: bookstore, name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 20
      containers:
        - name: db
          image: gtm-bookstore:1
          resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 128Mi}}
          # Each database starts as a replica of the active one. A promotion rewrites the file.
          command:
            - sh
            - -c
            - |
              [ -f /data/redis.conf ] || echo 'replicaof gtm-db 6379' >/data/redis.conf
              exec redis-server /data/redis.conf --dir /data --protected-mode no
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 3, timeoutSeconds: 5}
          volumeMounts: [{name: data, mountPath: /data}]
  serviceName: db
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: bookstore, name: client}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: client
          image: gtm-bookstore:1
          resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 128Mi}}
          command: [sleep, infinity]
