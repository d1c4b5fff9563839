# SPDX-License-Identifier: Apache-2.0
"""The applications. Their servers keep the default settings."""
