# SPDX-License-Identifier: Apache-2.0
{{- if and .Values.tieBreaker (or .Values.dns.enabled .Values.documents.enabled (ne (int .Values.manager.replicas) 1)) }}
{{- fail "a tie-breaker runs one witness: it needs manager.replicas=1, dns.enabled=false and documents.enabled=false" }}
{{- end }}
{{- if not .Values.onlyServices }}
{{ include "gtm.processes" (dict "root" $ "role" "manager"
  "arguments" (list "serve" "--config" "/etc/gtm/manager.yaml")
  "ports" (list
    (dict "name" "xds" "containerPort" 18000)
    (dict "name" "api" "containerPort" 8080)
    (dict "name" "health" "containerPort" 8081))) }}
{{- end }}
