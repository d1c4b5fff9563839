# SPDX-License-Identifier: Apache-2.0
"""Makes a cluster's DNS forward `.global` and `clusterset.local` to the resolver of the agent's chart.

The DNS server that answers these names is in `gtm.dns`.
"""
