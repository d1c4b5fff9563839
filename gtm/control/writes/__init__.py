# SPDX-License-Identifier: Apache-2.0
"""Turns API changes into audited etcd transactions.

The keys and encodings of the store are in `gtm.store`.
"""
