# SPDX-License-Identifier: Apache-2.0
"""Mixer quota manifests for bookinfo's productpage, in both of Mixer's formats."""

HANDLER = """apiVersion: config.istio.io/v1alpha2
kind: handler
metadata: {name: quotahandler, namespace: istio-system}
spec:
  compiledAdapter: memquota
  params:
    quotas:
    - name: requestcountquota.instance.istio-system
      maxAmount: 500
      validDuration: 1s
      overrides:
      - dimensions: {destination: reviews}
        maxAmount: 1
        validDuration: 5s
      - dimensions: {destination: productpage, source: 10.28.11.20}
        maxAmount: 6
        validDuration: 3600s
      - dimensions: {destination: productpage}
        maxAmount: 2
        validDuration: 3600s
"""
INSTANCE = """apiVersion: config.istio.io/v1alpha2
kind: instance
metadata: {name: requestcountquota, namespace: istio-system}
spec:
  compiledTemplate: quota
  params:
    dimensions:
      source: request.headers["x-forwarded-for"] | "unknown"
      destination: destination.labels["app"] | destination.service.name | "unknown"
      destinationVersion: destination.labels["version"] | "unknown"
"""
RULE = """apiVersion: config.istio.io/v1alpha2
kind: rule
metadata: {name: quota, namespace: istio-system}
spec:
  match: match(request.headers["cookie"], "user=*") == false
  actions:
  - handler: quotahandler
    instances: [requestcountquota]
"""
SPEC = """apiVersion: config.istio.io/v1alpha2
kind: QuotaSpec
metadata: {name: request-count, namespace: istio-system}
spec:
  rules:
  - quotas:
    - {charge: 1, quota: requestcountquota}
---
apiVersion: config.istio.io/v1alpha2
kind: QuotaSpecBinding
metadata: {name: request-count, namespace: istio-system}
spec:
  quotaSpecs:
  - {name: request-count, namespace: istio-system}
  services:
  - {name: productpage, namespace: default}
"""
QUOTAS = f"{HANDLER}---\n{INSTANCE}---\n{RULE}---\n{SPEC}"
"""One handler, one instance, one rule, a spec and its binding."""

LEGACY_QUOTAS = """apiVersion: config.istio.io/v1alpha2
kind: memquota
metadata: {name: handler, namespace: istio-system}
spec:
  quotas:
  - name: requestcount.quota.istio-system
    maxAmount: 500
    validDuration: 1s
    overrides:
    - dimensions: {destination: productpage}
      maxAmount: 4
      validDuration: 3600s
---
apiVersion: config.istio.io/v1alpha2
kind: quota
metadata: {name: requestcount, namespace: istio-system}
spec:
  dimensions:
    source: request.headers["x-forwarded-for"] | "unknown"
    destination: destination.labels["app"] | destination.workload.name | "unknown"
---
apiVersion: config.istio.io/v1alpha2
kind: rule
metadata: {name: quota, namespace: istio-system}
spec:
  actions:
  - handler: handler.memquota
    instances: [requestcount.quota]
---
apiVersion: config.istio.io/v1alpha2
kind: QuotaSpec
metadata: {name: request-count, namespace: istio-system}
spec: {rules: [{quotas: [{charge: 2, quota: requestcount}]}]}
---
apiVersion: config.istio.io/v1alpha2
kind: QuotaSpecBinding
metadata: {name: request-count, namespace: istio-system}
spec:
  quotaSpecs: [{name: request-count}]
  services: [{service: "*"}]
"""
"""The same quotas in Mixer's older format. Each request costs two units."""

SERVICE = """apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {name: productpage, namespace: default}
spec: {ports: [{name: http, port: 9080}]}
"""
