# SPDX-License-Identifier: Apache-2.0
# What a team has before it follows "Keep your ingress": Traefik, and an application with an Ingress.
# own_ingress_stages.sh fills in the names in capitals.
apiVersion: v1
kind: Namespace
metadata: {name: traefik}
---
apiVersion: v1
kind: ServiceAccount
metadata: {namespace: traefik, name: traefik}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: traefik}
rules:
  - {apiGroups: [""], resources: [configmaps, namespaces, nodes, pods, secrets, services], verbs: [get, list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingressclasses, ingresses], verbs: [get, list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: traefik}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: traefik}
subjects: [{kind: ServiceAccount, namespace: traefik, name: traefik}]
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: traefik}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: traefik, name: traefik}
spec:
  selector: {matchLabels: {app: traefik}}
  template:
    metadata: {labels: {app: traefik}}
    spec:
      serviceAccountName: traefik
      terminationGracePeriodSeconds: 1
      containers:
        - name: traefik
          image: TRAEFIK_IMAGE
          args:
            - --global.checknewversion=false
            - --entrypoints.web.address=:8000
            - --ping.entrypoint=web
            - --providers.kubernetesingress.ingressendpoint.ip=BALANCER_ADDRESS
          resources: {requests: {cpu: 50m}}
---
apiVersion: v1
kind: Service
metadata: {namespace: traefik, name: traefik}
spec:
  type: NodePort
  selector: {app: traefik}
  ports: [{port: 80, targetPort: 8000, nodePort: 30080}]
---
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: shop, name: web}
spec:
  selector: {matchLabels: {app: web}}
  # A rollout doubles the pods, so that half of them are not ready for a while.
  strategy: {rollingUpdate: {maxSurge: 100%, maxUnavailable: 0}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 9
      containers:
        - name: web
          image: GTM_IMAGE
          command: [python, -m, gtm.lab.backend, --cluster, CLUSTER, --zone, "", "0.0.0.0:8080"]
          readinessProbe: {httpGet: {path: /healthz, port: 8080}, initialDelaySeconds: 8, periodSeconds: 2, timeoutSeconds: 5}
          # Keep serving until Traefik knows that this pod is stopping.
          lifecycle: {preStop: {exec: {command: [sleep, "8"]}}}
          resources: {requests: {cpu: 50m}}
---
apiVersion: v1
kind: Service
metadata: {namespace: shop, name: web}
spec:
  selector: {app: web}
  ports: [{name: http, port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {namespace: shop, name: web}
spec:
  ingressClassName: traefik
  rules:
    - host: shop.apps.example.com
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}]
