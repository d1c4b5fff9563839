# SPDX-License-Identifier: Apache-2.0
"""The volumes that the installer adds to the charts' defaults.

The defaults themselves are in deploy/helm.
"""
