# SPDX-License-Identifier: Apache-2.0
# The hook scale-up. Name your Deployments in `resourceNames` and `args`. It needs the ConfigMap gtm-hooks. See README.md.
apiVersion: v1
kind: ServiceAccount
metadata: {name: scale-up}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: scale-up}
rules:
  - {apiGroups: [apps], resources: [deployments], resourceNames: &deployments [api, front], verbs: [get]}
  - {apiGroups: [apps], resources: [deployments/scale], resourceNames: *deployments, verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: scale-up}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: scale-up}
subjects: [{kind: ServiceAccount, name: scale-up}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: scale-up, labels: {gtm.internal/hook-role: run}}
spec:
  suspend: true
  schedule: "@yearly"
  jobTemplate:
    spec:
      activeDeadlineSeconds: 600
      backoffLimit: 0
      template:
        metadata: {labels: {gtm.internal/inject: disabled}}
        spec:
          serviceAccountName: scale-up
          restartPolicy: Never
          volumes: [{name: scripts, configMap: {name: gtm-hooks}}]
          containers:
            - name: hook
              # The database's hooks have already pulled this image. Any image with Python 3.10 or later works.
              image: ghcr.io/cloudnative-pg/postgresql:18.7-system-trixie
              command: [python3, /hooks/scale_up.py]
              args: [api=2, front=2]
              volumeMounts: [{name: scripts, mountPath: /hooks}]
              resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 128Mi}}
              securityContext:
                runAsNonRoot: true
                runAsUser: 26
                readOnlyRootFilesystem: true
                allowPrivilegeEscalation: false
                capabilities: {drop: [ALL]}
                seccompProfile: {type: RuntimeDefault}
