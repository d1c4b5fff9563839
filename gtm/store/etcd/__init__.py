# SPDX-License-Identifier: Apache-2.0
"""The etcd implementation of the store, with its access rules and compaction.

Keys and encodings, which all stores share, belong in `gtm.store.keys` and `gtm.store.codec`.
"""
