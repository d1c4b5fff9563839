# SPDX-License-Identifier: Apache-2.0
"""The commands for certificates, trust bundles and API tokens.

The CA itself is in `gtm.identity`.
"""
