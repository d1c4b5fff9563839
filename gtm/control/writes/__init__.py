# SPDX-License-Identifier: Apache-2.0
"""Turns API changes into audited etcd transactions."""
