# SPDX-License-Identifier: Apache-2.0
"""The cluster agent: reports a cluster's endpoints and health, and configures its gateways and sidecars."""
