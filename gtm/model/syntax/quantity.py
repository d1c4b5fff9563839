# SPDX-License-Identifier: Apache-2.0
"""Parses and formats durations (20s), fractions (10%) and sizes (2Gi). Only DNS timers may omit the unit."""

import math
import re
from typing import Annotated, Any

from pydantic import BeforeValidator, PlainSerializer

_PART = r"(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d)"
DURATION_PATTERN = rf"^\s*(0|(?:{_PART})+)\s*$"
"""Go's duration syntax, which Istio and Gateway API use, with `d` for days."""
_AMBIGUOUS_NUMBER = 100
_MILLISECONDS = {
    "ns": 1e-6,
    "us": 1e-3,
    "µs": 1e-3,
    "ms": 1,
    "s": 1000,
    "m": 60_000,
    "h": 3_600_000,
    "d": 86_400_000,
}


def zero_if_below_nanosecond(seconds: float) -> float:
    """Round to 0 a duration that would be stored as 0 at nanosecond precision."""
    return seconds if seconds > 0.6e-9 else 0.0


def parse_duration(value: Any) -> Any:
    """Parse `250ms`, `20s`, `2m30s`, `24h` or `7d` into seconds. A number without a unit is rejected."""
    if isinstance(value, str) and re.fullmatch(DURATION_PATTERN, value):
        seconds = sum(float(number) * _MILLISECONDS[unit] for number, unit in re.findall(_PART, value)) / 1000
        if math.isfinite(seconds):
            return zero_if_below_nanosecond(seconds)
    raise ValueError(f"{value!r} is not a duration such as 250ms, 20s, 10m or 24h")


def parse_seconds(value: object) -> float:
    """Like `parse_duration`, but a whole number without a unit means seconds, as it does in a zone file."""
    return float(str(value) if _is_whole_number(value) else parse_duration(value))


def parse_health_check_duration(value: object) -> float:
    """Like `parse_seconds`, but reject a number that is large enough to mean milliseconds."""
    if _is_whole_number(value) and int(str(value)) >= _AMBIGUOUS_NUMBER:
        raise ValueError(f"{value} needs a unit; write {value}s or {value}ms")
    return parse_seconds(value)


def _is_whole_number(value: object) -> bool:
    return isinstance(value, int | str) and re.fullmatch(r"[0-9]{1,10}", str(value)) is not None


def render_duration(seconds: float) -> str:
    """Return the shortest exact form that `parse_duration` accepts."""
    milliseconds = seconds * 1000
    for unit in ("d", "h", "m", "s"):
        count = milliseconds / _MILLISECONDS[unit]
        if count >= 1 and count == int(count):
            return f"{int(count)}{unit}"
    return f"{_format_decimal(milliseconds)}ms"


def _format_decimal(number: float) -> str:
    """Format with at most six decimals and no exponent, which hides floating-point noise."""
    return f"{number:.6f}".rstrip("0").rstrip(".")


def parse_fraction(value: Any) -> Any:
    """Parse `10%` or 0.1 into a fraction. Each field checks its own range."""
    if isinstance(value, str) and value.strip().endswith("%"):
        try:
            return float(value.strip()[:-1]) / 100
        except ValueError:
            pass
    elif isinstance(value, int | float) and not isinstance(value, bool):
        return float(value)
    raise ValueError(f"{value!r} is not a share such as 10% or 0.1")


def parse_bytes(text: str) -> int:
    """Parse a size as Kubernetes writes it, such as `512Mi`, `1.5Gi` or `2G`. A final `B` is allowed."""
    match = re.fullmatch(r"([0-9]{1,15}(?:\.[0-9]+)?) ?(?:([MG])(i?))?B?", text.strip())
    if match is None:
        raise ValueError(f"{text!r} is not a size such as 512Mi or 2Gi")
    number, prefix, binary = match.groups()
    return int(float(number) * (1024 if binary else 1000) ** {None: 0, "M": 2, "G": 3}[prefix])


Duration = Annotated[float, BeforeValidator(parse_duration), PlainSerializer(render_duration)]
"""Seconds, written with a unit."""

Seconds = Annotated[float, BeforeValidator(parse_seconds), PlainSerializer(render_duration)]
"""A duration whose unit is optional, for TTLs and SOA timers."""

HealthCheckDuration = Annotated[
    float, BeforeValidator(parse_health_check_duration), PlainSerializer(render_duration)
]
"""A duration whose unit is optional below 100 seconds, for health checks."""

Fraction = Annotated[
    float, BeforeValidator(parse_fraction), PlainSerializer(lambda share: f"{_format_decimal(share * 100)}%")
]
"""A fraction, written as a percentage or a decimal."""
