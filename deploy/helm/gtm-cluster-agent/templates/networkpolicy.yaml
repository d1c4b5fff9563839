# SPDX-License-Identifier: Apache-2.0
{{- if and (.Values.networkPolicy.enabled) (not .Values.onlyServices) }}
{{- $metrics := .Values.networkPolicy.metricsFrom | default (list (dict "namespaceSelector" dict)) }}
{{- $agent := dict "root" $ "role" "agent" }}
{{- $gateway := dict "root" $ "role" "gateway" }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-agent
  labels: {{- include "gtm.labels" $agent | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "gtm.selector" $agent | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: xds}]
      {{- /* Gateways that are listed in the settings can connect from any address. Mutual TLS authenticates them. */}}
      {{- if not (get .Values.agent.settings "gateways") }}
      from:
        - podSelector:
            matchLabels: {{- include "gtm.selector" $gateway | nindent 14 }}
      {{- end }}
    - ports: [{port: health}]
      from: {{ toJson $metrics }}
    {{- if .Values.agent.callersPort }}
    - ports: [{port: callers}]
    {{- end }}
    {{- if .Values.agent.sidecarsPort }}
    - ports: [{port: sidecars}]
    {{- end }}
    {{- if (.Values.injection).enabled }}
    - ports: [{port: webhook}]
    {{- end }}
{{- if .Values.gateway.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-gateway
  labels: {{- include "gtm.labels" $gateway | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "gtm.selector" $gateway | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Allow callers, clients and other clusters' gateways. A service can have its own port here (gatewayPort).
    - ports: [{port: 1, endPort: 15089}, {port: 15091, endPort: 65535}, {protocol: UDP, port: 1, endPort: 65535}]
    - ports: [{port: metrics}]
      from: {{ toJson $metrics }}
{{- end }}
{{- end }}
