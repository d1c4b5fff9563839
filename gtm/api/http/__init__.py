# SPDX-License-Identifier: Apache-2.0
"""HTTP building blocks: JSON responses, errors, ETags and pagination.

The logic of a route belongs in `gtm.api.handlers`.
"""
