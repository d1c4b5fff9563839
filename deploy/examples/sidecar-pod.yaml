# SPDX-License-Identifier: Apache-2.0
# A workload with a gtm sidecar. docs/gateways/sidecars.md creates the ConfigMap payments-sidecar.
# The sidecar is a native sidecar container, which needs Kubernetes 1.29 or later.
apiVersion: v1
kind: ServiceAccount
metadata: {namespace: shop, name: payments}
---
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: shop, name: payments}
spec:
  selector:
    matchLabels: {app: payments}
  template:
    metadata:
      labels: {app: payments}
    spec:
      # The workload's identity is /ns/shop/sa/payments.
      serviceAccountName: payments
      initContainers:
        - name: gtm-sidecar
          image: docker.io/envoyproxy/envoy:v1.40.3
          restartPolicy: Always
          # The bootstrap refers to its other files as gtm-sidecar/NAME.
          workingDir: /etc
          command: [envoy, --config-path, gtm-sidecar/bootstrap.json, --service-node, $(POD_NAME)]
          args: [--concurrency, "2", --disable-hot-restart]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            # The Sidecar resource's ingress port, and the Service's targetPort.
            - {name: http, containerPort: 9080}
          # The application starts once the outbound listener is open.
          startupProbe:
            exec: {command: [bash, -c, "exec 3<>/dev/tcp/127.0.0.1/15001"]}
            periodSeconds: 1
            failureThreshold: 300
          # Remove this probe if the workload has no inbound port.
          readinessProbe: {tcpSocket: {port: http}, periodSeconds: 2}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            # The same as the bootstrap's --memory-limit.
            limits: {memory: 256Mi}
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: gtm-sidecar, mountPath: /etc/gtm-sidecar, readOnly: true}
            - {name: gtm-token, mountPath: /var/run/gtm, readOnly: true}
      containers:
        # Replace this with your application. It must listen only on 127.0.0.1, or callers can bypass the sidecar.
        - name: payments
          image: docker.io/library/python:3.15-slim
          command: [python, -m, http.server, --bind, 127.0.0.1, --directory, /tmp, "8080"]
          env:
            - {name: http_proxy, value: "http://127.0.0.1:15001"}
      volumes:
        - name: gtm-sidecar
          configMap: {name: payments-sidecar}
        - name: gtm-token
          projected:
            sources:
              - serviceAccountToken: {audience: gtm-sidecar, path: token, expirationSeconds: 3600}
