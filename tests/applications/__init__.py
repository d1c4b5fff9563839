# SPDX-License-Identifier: Apache-2.0
"""The application test: ordinary programs must behave through gtm as they do in a direct call."""
