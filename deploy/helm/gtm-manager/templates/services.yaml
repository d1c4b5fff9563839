# SPDX-License-Identifier: Apache-2.0
{{- $manager := dict "root" $ "role" "manager" }}
{{- $dns := dict "root" $ "role" "dns" }}
{{- $etcd := dict "root" $ "role" "etcd" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-manager
  labels: {{- include "gtm.labels" $manager | nindent 4 }}
  {{- with .Values.manager.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  ipFamilyPolicy: {{ include "gtm.families" $ }}
  type: {{ .Values.manager.service.type }}
  {{- with .Values.manager.service.sourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector: {{- include "gtm.selector" $manager | nindent 4 }}
  ports:
    {{- if not .Values.tieBreaker }}
    - {name: xds, port: 18000, targetPort: xds, appProtocol: grpc}
    {{- end }}
    - {name: api, port: 8080, targetPort: api, appProtocol: https}
    {{- range .Values.manager.ports }}
    - {{ include "gtm.servicePort" . }}
    {{- end }}
{{- if .Values.dns.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-dns
  labels: {{- include "gtm.labels" $dns | nindent 4 }}
  {{- with .Values.dns.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  ipFamilyPolicy: {{ include "gtm.families" $ }}
  type: {{ .Values.dns.service.type }}
  {{- if ne .Values.dns.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.dns.service.externalTrafficPolicy }}
  {{- end }}
  selector: {{- include "gtm.selector" $dns | nindent 4 }}
  ports:
    - {name: dns, port: 53, targetPort: dns, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: dns-tcp, protocol: TCP}
    # Witnesses at other sites probe this port to check their own connectivity.
    - {name: api, port: 8082, targetPort: api, appProtocol: https}
    {{- range .Values.dns.ports }}
    - {{ include "gtm.servicePort" . }}
    {{- end }}
{{- end }}
{{- with .Values.etcd.member }}
{{- if .enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-etcd
  labels: {{- include "gtm.labels" $etcd | nindent 4 }}
  {{- with .service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  ipFamilyPolicy: {{ include "gtm.families" $ }}
  type: {{ .service.type }}
  {{- with .service.sourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  # Members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "gtm.selector" $etcd | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
{{- end }}
{{- end }}
