# SPDX-License-Identifier: Apache-2.0
"""Regains etcd's quorum at a surviving site, and brings the lost sites' members back.

It moves no service; `gtm.recovery` does.
"""
