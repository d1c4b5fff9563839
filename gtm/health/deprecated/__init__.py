# SPDX-License-Identifier: Apache-2.0
"""Released names of rules that gtm does not apply. Only the alias table refers to them."""
