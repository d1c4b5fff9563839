# SPDX-License-Identifier: Apache-2.0
"""The tests. README.md says what each directory is for."""
