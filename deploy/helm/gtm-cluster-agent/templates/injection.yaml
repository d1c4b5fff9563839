# SPDX-License-Identifier: Apache-2.0
{{- if and (.Values.injection).enabled (not .Values.onlyServices) }}
{{- /* Without a cluster, lookup finds nothing and the version is only an assumption. */}}
{{- if and (semverCompare "<1.29-0" .Capabilities.KubeVersion.Version) (lookup "v1" "Namespace" "" "kube-system") }}
{{- fail "injection.enabled needs Kubernetes 1.29 or later, for native sidecar containers" }}
{{- end }}
{{- $role := dict "root" $ "role" "agent" }}
{{- $roleName := printf "%s-%s-agent-injection" .Release.Namespace .Release.Name }}
# The agent adds caBundle, and an annotation that `gtm inject` reads.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ include "gtm.webhookName" . }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
  annotations:
    # Otherwise AKS rewrites the namespace selectors, which then conflict with every server-side apply.
    admissions.enforcer/disabled: "true"
webhooks:
  {{- range $labelled := list "namespace" "pod" }}
  - name: {{ $labelled }}.inject.gtm.internal
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    timeoutSeconds: 10
    clientConfig:
      service: {namespace: {{ $.Release.Namespace | quote }}, name: {{ $.Release.Name }}-agent, port: 9443, path: /inject}
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods], scope: Namespaced}]
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, {{ $.Release.Namespace | quote }}]}
        - {key: gtm.internal/inject, operator: {{ eq $labelled "namespace" | ternary "In" "NotIn" }}, values: [enabled]}
    objectSelector:
      matchExpressions:
        - {key: app.kubernetes.io/part-of, operator: NotIn, values: [gtm]}
        {{- if eq $labelled "namespace" }}
        - {key: gtm.internal/inject, operator: NotIn, values: [disabled]}
        {{- else }}
        - {key: gtm.internal/inject, operator: In, values: [enabled]}
        {{- end }}
    # The agent would leave these pods unchanged (gtm/xds/injection/selection.py), so they do not wait for it.
    matchConditions:
      - name: not-on-the-host-network
        expression: "!has(object.spec.hostNetwork) || !object.spec.hostNetwork"
      - name: not-a-static-pod
        expression: "!has(object.metadata.annotations) || !('kubernetes.io/config.mirror' in object.metadata.annotations)"
      - name: not-on-windows
        expression: >-
          !(has(object.spec.os) && object.spec.os.name == 'windows') &&
          !(has(object.spec.nodeSelector) && 'kubernetes.io/os' in object.spec.nodeSelector &&
          object.spec.nodeSelector['kubernetes.io/os'] == 'windows')
      {{- range $name, $field := dict "containers" "containers" "init-containers" "initContainers" }}
      - name: no-proxy-in-{{ $name }}
        expression: >-
          !has(object.spec.{{ $field }}) || !object.spec.{{ $field }}.exists(container, container.name in
          ['gtm-sidecar', 'istio-proxy', 'linkerd-proxy', 'kuma-sidecar', 'consul-dataplane', 'envoy-sidecar'])
      {{- end }}
  {{- end }}
{{- if .Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $roleName }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [{{ include "gtm.webhookName" . }}]
    verbs: [get, update]
  # To find the pods that lack their sidecar, and the NetworkPolicies that conflict with the gateways.
  - apiGroups: [""]
    resources: [namespaces, pods]
    verbs: [list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  # To give a sidecar a CPU limit only where a quota requires one.
  - apiGroups: [""]
    resources: [resourcequotas, limitranges]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $roleName }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $roleName }}}
subjects: [{kind: ServiceAccount, name: {{ .Release.Name }}-agent, namespace: {{ .Release.Namespace }}}]
{{- end }}
{{- end }}
