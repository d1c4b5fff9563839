# SPDX-License-Identifier: Apache-2.0
"""The state machine of a recovery plan's run, and the requests that start, resume and abort it."""
