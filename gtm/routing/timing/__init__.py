# SPDX-License-Identifier: Apache-2.0
"""Traffic ramps and flap damping, as functions of plan time.

Nothing here reads a clock.
"""
