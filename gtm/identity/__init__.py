# SPDX-License-Identifier: Apache-2.0
"""SPIFFE identities: the built-in CA, the sources of SVIDs, and mutual TLS.

The exchange of trust bundles between trust domains is in `gtm.federation`.
"""
