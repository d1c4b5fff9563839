# SPDX-License-Identifier: Apache-2.0
"""The HTTP API: routes, authentication, handlers, the dashboard and the client.

The work behind a route belongs in `gtm.control`.
"""
