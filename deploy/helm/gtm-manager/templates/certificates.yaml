# SPDX-License-Identifier: Apache-2.0
{{- if and (eq .Values.identity.provider "cert-manager") (not .Values.onlyServices) }}
{{- $domain := required "identity.trustDomain is required with cert-manager: set it to the control plane's trust domain" .Values.identity.trustDomain }}
{{- $roles := list "manager" }}
{{- if .Values.tieBreaker }}{{ $roles = list "dns" }}{{ end }}
{{- if .Values.dns.enabled }}{{ $roles = append $roles "dns" }}{{ end }}
{{- if .Values.documents.enabled }}{{ $roles = append $roles "operator" }}{{ end }}
{{- if and .Values.etcd.member.enabled (not .Values.etcd.member.identitySecret) }}{{ $roles = append $roles "etcd" }}{{ end }}
{{- range $role := $roles }}
{{- $context := dict "root" $ "role" $role }}
{{- $names := list (printf "%s.gtm.internal" $role) }}
{{- $addresses := list }}
{{- if eq $role "etcd" }}
{{- $names = list "etcd.gtm.internal" (printf "%s-etcd.%s.svc" $.Release.Name $.Release.Namespace) "localhost" }}
{{- $addresses = list "127.0.0.1" }}
{{- with $.Values.etcd.member.address }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $.Release.Name }}-{{ $role }}
  labels: {{- include "gtm.labels" $context | nindent 4 }}
spec:
  secretName: {{ eq $role "etcd" | ternary (include "gtm.etcdSecret" $) (include "gtm.identitySecret" $context) }}
  {{- if ne $role "etcd" }}
  # etcd uses the common name as the user name.
  commonName: {{ $role }}
  {{- end }}
  uris: ["spiffe://{{ $domain }}/gtm/{{ $role }}/{{ $.Values.site }}"]
  dnsNames: {{ toJson $names }}
  {{- with $addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  usages: [digital signature, server auth, client auth]
  duration: {{ $.Values.identity.certManager.duration }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {{- toYaml $.Values.identity.certManager.issuerRef | nindent 4 }}
{{- end }}
{{- end }}
