# SPDX-License-Identifier: Apache-2.0
"""The generated test of who may reach what. See README.md."""
