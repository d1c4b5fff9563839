# SPDX-License-Identifier: Apache-2.0
"""Which zones and publications admit a host, which namespace owns it, and whether DNS serves it."""
