# SPDX-License-Identifier: Apache-2.0
# The identities of etcd's root user and of the gtm command. Apply them in every control plane cluster.
# With the Helm value documents.enabled, the chart creates gtm-operator-identity, so remove it here.
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: gtm-root}
spec:
  secretName: gtm-root
  commonName: root
  uris: [spiffe://control.gtm.example.com/gtm/operator/root]
  usages: [digital signature, server auth, client auth]
  duration: 24h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {name: gtm-control, kind: Issuer}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: gtm-operator-identity}
spec:
  secretName: gtm-operator-identity
  commonName: operator
  uris: [spiffe://control.gtm.example.com/gtm/operator/operator]
  usages: [digital signature, server auth, client auth]
  duration: 24h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {name: gtm-control, kind: Issuer}
