# SPDX-License-Identifier: Apache-2.0
"""The persistent map that holds gtm's state. Every other module imports it from here."""

from immutables import Map, MapMutation

__all__ = ["Map", "MapMutation"]
