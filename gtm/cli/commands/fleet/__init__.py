# SPDX-License-Identifier: Apache-2.0
"""`gtm fleet`: install, change and remove a fleet on Kubernetes.

The installation steps are in `gtm.installer`.
"""
