# SPDX-License-Identifier: Apache-2.0
"""Decodes text files, replaces files atomically, and notices when a new version of a file is complete.

Parsing their content belongs to the callers.
"""
