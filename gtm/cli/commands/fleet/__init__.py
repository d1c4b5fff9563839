# SPDX-License-Identifier: Apache-2.0
"""`gtm fleet`: install, change and remove a fleet on Kubernetes."""
