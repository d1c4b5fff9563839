# SPDX-License-Identifier: Apache-2.0
"""The HTTP API: routes, authentication, handlers and the client. `gtm.control` does the work."""
