# SPDX-License-Identifier: Apache-2.0
# The Issuers that the charts use by default. Apply them in every cluster.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: gtm-control}
spec:
  ca: {secretName: gtm-control-issuer}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: gtm-cluster}
spec:
  ca: {secretName: gtm-cluster-issuer}
