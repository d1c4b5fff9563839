# SPDX-License-Identifier: Apache-2.0
{{- $role := dict "root" $ "role" "agent" }}
{{- $name := printf "%s-agent" .Release.Name }}
{{- $roles := regexSplit "\n---\n" (.Files.Get "files/rbac.yaml") -1 }}
{{- if not .Values.onlyServices }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
{{- /* An agent with a static service list does not use the Kubernetes API. */}}
{{- if and .Values.rbac.create (kindIs "invalid" .Values.agent.services) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
# These rules come from cluster-agents/rbac.yaml in the agent's source.
rules: {{- (index $roles 0 | fromYaml).rules | toYaml | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Namespace }}-{{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}]
{{- /* Applications bind this role by name, so several releases in one cluster share the first one's. */}}
{{- $hookRole := lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "gtm-hook-runner" }}
{{- $owner := printf "%s/%s" .Release.Namespace .Release.Name }}
{{- if or (not $hookRole) (eq (dig "metadata" "annotations" "gtm.internal/release" "" $hookRole) $owner) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: gtm-hook-runner
  labels: {{- include "gtm.labels" $role | nindent 4 }}
  annotations: {gtm.internal/release: {{ quote $owner }}}
rules: {{- (index $roles 9 | fromYaml).rules | toYaml | nindent 2 }}
{{- end }}
{{- if and .Values.imports.enabled .Values.managers }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-imports
  labels: {{- include "gtm.labels" $role | nindent 4 }}
rules: {{- (index $roles 1 | fromYaml).rules | toYaml | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-imports
  labels: {{- include "gtm.labels" $role | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ .Release.Namespace }}-{{ $name }}-imports
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}]
{{- end }}
{{- with without .Values.hosts "service" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $.Release.Namespace }}-{{ $name }}-hosts
  labels: {{- include "gtm.labels" $role | nindent 4 }}
rules:
  {{- range . }}
  {{- (index $roles (get (dict "ingress" 3 "gateway" 4) .) | fromYaml).rules | toYaml | nindent 2 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $.Release.Namespace }}-{{ $name }}-hosts
  labels: {{- include "gtm.labels" $role | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $.Release.Namespace }}-{{ $name }}-hosts
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ $.Release.Namespace }}}]
{{- end }}
{{- if or (has "kill-backend" .Values.drills.allow) (has "kill-gateway" .Values.drills.allow) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-drills
  labels: {{- include "gtm.labels" $role | nindent 4 }}
rules: {{- (index $roles 5 | fromYaml).rules | toYaml | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
# Gateways run in this namespace. Backends can run in any namespace.
kind: {{ if has "kill-backend" .Values.drills.allow }}ClusterRoleBinding{{ else }}RoleBinding{{ end }}
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-drills
  labels: {{- include "gtm.labels" $role | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ .Release.Namespace }}-{{ $name }}-drills
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}]
{{- end }}
{{- if .Values.agent.sidecarsPort }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-sidecars
  labels: {{- include "gtm.labels" $role | nindent 4 }}
rules: {{- (index $roles 6 | fromYaml).rules | toYaml | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-sidecars
  labels: {{- include "gtm.labels" $role | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ .Release.Namespace }}-{{ $name }}-sidecars
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}]
{{- end }}
{{- with concat ((.Values.certificates).namespaces | default list) ((.Values.certificates).sharedNamespaces | default list) }}
{{- if has $.Release.Namespace . }}
{{- fail "certificates cannot list gtm's own namespace, because the agent could then read the CA keys. Move the Gateways and their Secrets to another namespace" }}
{{- end }}
{{- $certificates := printf "%s-%s-certificates" $.Release.Namespace $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $certificates }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
rules: {{- (index $roles 7 | fromYaml).rules | toYaml | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $certificates }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $certificates }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ $.Release.Namespace }}}]
{{- range uniq . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $certificates }}
  namespace: {{ quote . }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
rules: {{- (index $roles 8 | fromYaml).rules | toYaml | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $certificates }}
  namespace: {{ quote . }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $certificates }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ $.Release.Namespace }}}]
{{- end }}
{{- end }}
{{- if gt (int (include "gtm.agentReplicas" .)) 1 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
rules: {{- (index $roles 2 | fromYaml).rules | toYaml | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}]
{{- end }}
{{- end }}
{{- end }}
