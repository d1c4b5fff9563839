# SPDX-License-Identifier: Apache-2.0
"""Lets one command operate several `gtm up` nodes. Each node still keeps its own state and serves alone."""
