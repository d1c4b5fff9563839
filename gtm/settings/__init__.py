# SPDX-License-Identifier: Apache-2.0
"""Safe parsing of settings files and manifests, merging of sources, and readable validation errors.

Each component defines its own settings.
"""
