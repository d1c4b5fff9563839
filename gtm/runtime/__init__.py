# SPDX-License-Identifier: Apache-2.0
"""What every process needs: files, logs, metrics, retries and the supervision of tasks.

Nothing here knows about services or traffic.
"""
