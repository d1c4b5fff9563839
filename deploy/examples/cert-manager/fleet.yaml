# SPDX-License-Identifier: Apache-2.0
# cert-manager issues all certificates. See docs/operations/certificates.md.
domain: gtm.example.com
images: {manager: registry.example.com/gtm-manager, agent: registry.example.com/gtm-cluster-agent}
values:
  manager:
    identity: {provider: cert-manager}
  agent:
    identity: {provider: cert-manager}
clusters:
  - {name: eu, region: eu, context: eu}
  - {name: us, region: us, context: us}
  - {name: ap, region: ap, context: ap}
