# SPDX-License-Identifier: Apache-2.0
"""The `gtm` commands, in one subpackage for each task."""
