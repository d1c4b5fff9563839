# SPDX-License-Identifier: Apache-2.0
"""Writes the lab's configuration files, manifests and etcd users.

The processes that read them are started by `gtm.lab.lab`.
"""
