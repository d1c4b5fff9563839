# SPDX-License-Identifier: Apache-2.0
"""The types of the API's JSON responses, as published in OpenAPI.

The resources that users write are in `gtm.model.document`.
"""
