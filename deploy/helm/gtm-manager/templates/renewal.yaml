# SPDX-License-Identifier: Apache-2.0
{{- $renewal := .Values.identity.renewal | default dict }}
{{- if and $renewal.enabled (not .Values.onlyServices) }}
{{- if ne .Values.identity.provider "secret" }}
{{- fail (printf "identity.renewal.enabled requires identity.provider=secret: %s renews its own certificates" .Values.identity.provider) }}
{{- end }}
{{- $ca := $renewal.caSecret | default (printf "%s-ca" .Release.Name) }}
{{- $manager := include "gtm.identitySecret" (dict "root" $ "role" "manager") }}
{{- $identities := list $manager }}
{{- if .Values.dns.enabled }}
{{- $identities = append $identities (include "gtm.identitySecret" (dict "root" $ "role" "dns")) }}
{{- end }}
{{- if .Values.documents.enabled }}
{{- $identities = append $identities (include "gtm.identitySecret" (dict "root" $ "role" "operator")) }}
{{- end }}
{{- if .Values.etcd.member.enabled }}
{{- $identities = append $identities (include "gtm.etcdSecret" .) }}
{{- end }}
{{- $identities = concat $identities (list .Values.etcd.bootstrap.identitySecret $renewal.agentSecret) $renewal.extraSecrets | compact | uniq }}
{{- $etcd := (include "gtm.settings" (dict "root" $ "role" "manager") | fromYaml).etcd }}
{{- $role := dict "root" $ "role" "renewal" }}
{{- $name := printf "%s-renewal" .Release.Name }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
spec:
  schedule: {{ quote $renewal.schedule }}
  concurrencyPolicy: Forbid
  # After an outage, start the latest missed run without counting all the others.
  startingDeadlineSeconds: 3600
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      labels: {{- include "gtm.podLabels" $role | nindent 8 }}
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: 600
      template:
        metadata:
          labels: {{- include "gtm.podLabels" $role | nindent 12 }}
          {{- if .Values.etcd.ca }}
          annotations:
            gtm.internal/etcd-ca: {{ quote .Values.etcd.ca }}
          {{- end }}
        spec:
          restartPolicy: Never
          serviceAccountName: {{ $name }}
          {{- include "gtm.scheduling" (dict "root" $ "place" .Values.manager) | nindent 10 }}
          securityContext: {{- include "gtm.podSecurity" . | nindent 12 }}
          containers:
            - name: renewal
              image: {{ include "gtm.image" . }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              command: [python, -m, gtm.renewal]
              args:
                - --namespace={{ .Release.Namespace }}
                - --lifetime={{ $renewal.lifetime }}
                - --ca-secret={{ $ca }}
                {{- range $identities }}
                - --identity-secret={{ . }}
                {{- end }}
                {{- if not .Values.tieBreaker }}
                - --manager-secret={{ $manager }}
                {{- end }}
                {{- with $renewal.tieBreaker }}
                - {{ printf "--tie-breaker=%s" . | quote }}
                {{- end }}
                - --etcd-prefix={{ $etcd.prefix }}
                {{- if .Values.etcd.ca }}
                - --etcd-ca=/etcd-ca/ca.crt
                {{- end }}
                {{- range $etcd.endpoints }}
                - --etcd-endpoint={{ . }}
                {{- end }}
              resources: {requests: {cpu: 50m, memory: 128Mi}, limits: {memory: 512Mi}}
              securityContext: {{- include "gtm.containerSecurity" . | nindent 16 }}
              volumeMounts:
                - {name: temporary, mountPath: /tmp}
                {{- if .Values.etcd.ca }}
                - {name: etcd-ca, mountPath: /etcd-ca, readOnly: true}
                {{- end }}
          volumes:
            # The etcd client's key is written here, so it must not be a disk.
            - name: temporary
              emptyDir: {medium: Memory, sizeLimit: 1Mi}
            {{- if .Values.etcd.ca }}
            - {{ include "gtm.etcdCaVolume" . }}
            {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ toJson (list $ca) }}, verbs: [get]}
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ toJson $identities }}, verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "gtm.labels" $role | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}]
{{- end }}
