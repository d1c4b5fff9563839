# SPDX-License-Identifier: Apache-2.0
"""Maps client addresses to localities, with client maps and MaxMind files.

The built-in areas and cloud regions are in `gtm.model.geography`.
"""
