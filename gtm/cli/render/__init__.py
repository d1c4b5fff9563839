# SPDX-License-Identifier: Apache-2.0
"""Output formats that several commands share: forecasts and SARIF.

A format that only one command uses stays with that command.
"""
