# SPDX-License-Identifier: Apache-2.0
"""The Kubernetes client and informer that the agent and `gtm sync` share. Their controllers are not here."""
