# SPDX-License-Identifier: Apache-2.0
"""Envoy HTTP filters. `table` lists those of the shared listeners, and `feature` defines their interface."""
