# SPDX-License-Identifier: Apache-2.0
"""`gtm up`: one process that serves the resources of one file, with an embedded store.

It plans and serves with the manager's code, and has no copy of it.
"""
