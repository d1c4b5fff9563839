# SPDX-License-Identifier: Apache-2.0
"""Field types for durations and fractions. `units` has their syntax, and loads without pydantic."""

from typing import Annotated

from pydantic import BeforeValidator, PlainSerializer

from gtm.model.syntax.units import (
    DURATION_PATTERN,
    format_decimal,
    humanize_duration,
    parse_duration,
    parse_fraction,
    render_duration,
    round_tiny_duration,
)

__all__ = [
    "DURATION_PATTERN",
    "Duration",
    "Fraction",
    "humanize_duration",
    "parse_duration",
    "parse_fraction",
    "render_duration",
    "round_tiny_duration",
]

Duration = Annotated[float, BeforeValidator(parse_duration), PlainSerializer(render_duration)]
"""Seconds, written with a unit."""

Fraction = Annotated[
    float, BeforeValidator(parse_fraction), PlainSerializer(lambda share: f"{format_decimal(share * 100)}%")
]
"""A fraction, written as a percentage or a decimal."""
