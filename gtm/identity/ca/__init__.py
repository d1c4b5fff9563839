# SPDX-License-Identifier: Apache-2.0
"""The built-in certificate authority: issuance and root rotation.

The jobs that renew certificates are in `gtm.renewal`.
"""
