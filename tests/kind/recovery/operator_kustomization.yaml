# SPDX-License-Identifier: Apache-2.0
# Adapts the operator to a busy machine, where a CPU limit, a late probe or a lost lease would keep restarting it.
resources: [release.yaml]
patches:
  - patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata: {namespace: cnpg-system, name: cnpg-controller-manager}
      spec:
        template:
          spec:
            containers:
              - name: manager
                image: OPERATOR-IMAGE
                imagePullPolicy: IfNotPresent
                args: [controller, --webhook-port=9443]
                env: [{name: OPERATOR_IMAGE_NAME, value: "OPERATOR-IMAGE"}]
                resources: {$patch: replace, requests: {cpu: 10m}}
                livenessProbe: {timeoutSeconds: 30, failureThreshold: 60}
                readinessProbe: {timeoutSeconds: 30, failureThreshold: 60}
                startupProbe: {timeoutSeconds: 30, failureThreshold: 120}
