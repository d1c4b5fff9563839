# SPDX-License-Identifier: Apache-2.0
# Registration entries for the SPIRE Controller Manager. Replace CLUSTER with the cluster's name.
# className must match the controller's. SPIRE's Helm chart sets it to <namespace>-<release>.
apiVersion: spire.spiffe.io/v1alpha1
kind: ClusterSPIFFEID
metadata: {name: gtm-agent}
spec:
  className: spire-server-spire
  spiffeIDTemplate: "spiffe://{{ .TrustDomain }}/gtm/agent/CLUSTER"
  dnsNameTemplates: [agent.gtm.internal]
  namespaceSelector:
    matchLabels: {kubernetes.io/metadata.name: gtm}
  podSelector:
    matchLabels: {app.kubernetes.io/instance: edge, app.kubernetes.io/component: agent}
---
# The agent needs the gateways' identity too.
apiVersion: spire.spiffe.io/v1alpha1
kind: ClusterSPIFFEID
metadata: {name: gtm-gateway}
spec:
  className: spire-server-spire
  spiffeIDTemplate: "spiffe://{{ .TrustDomain }}/gtm/gateway/CLUSTER"
  namespaceSelector:
    matchLabels: {kubernetes.io/metadata.name: gtm}
  podSelector:
    matchLabels: {app.kubernetes.io/instance: edge}
