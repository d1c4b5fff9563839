# SPDX-License-Identifier: Apache-2.0
"""The commands that recover from the loss of a site."""
