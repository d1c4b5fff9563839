# SPDX-License-Identifier: Apache-2.0
"""The command line. Only this package prints to the terminal, and it makes no routing decision."""
