# SPDX-License-Identifier: Apache-2.0
"""The transactions, background jobs and read-only views behind the API. Nothing here serves HTTP."""
