# SPDX-License-Identifier: Apache-2.0
# SPIRE serves each cluster's trust domain, and gtm's CA serves the control plane. See docs/operations/certificates.md.
domain: gtm.example.com
images: {manager: registry.example.com/gtm-manager, agent: registry.example.com/gtm-cluster-agent}
values:
  agent:
    identity:
      provider: spire
      renewal: {enabled: true}
clusters:
  - {name: eu, region: eu, context: eu}
  - {name: us, region: us, context: us}
  - {name: ap, region: ap, context: ap}
