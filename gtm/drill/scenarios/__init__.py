# SPDX-License-Identifier: Apache-2.0
"""Parses drill scenarios, including Chaos Toolkit experiments.

They are run by `gtm.drill.runner`.
"""
