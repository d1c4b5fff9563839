# SPDX-License-Identifier: Apache-2.0
"""The state machine of a recovery plan's run, and the requests that start, resume and abort it.

The task that stores its decisions is in `gtm.manager.tasks`.
"""
