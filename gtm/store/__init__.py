# SPDX-License-Identifier: Apache-2.0
"""Stores the state in etcd, SQLite or memory, and folds the records into a `World`.

The record types are in `gtm.model`, and audited writes in `gtm.control`.
"""
