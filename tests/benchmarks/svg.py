# SPDX-License-Identifier: Apache-2.0
"""Line charts as SVG text: axes, lines, a legend. Owns their look; the same values give the same text."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from xml.sax.saxutils import escape

WIDTH, HEIGHT = 720, 360
LEFT, RIGHT, TOP, BOTTOM = 64, 24, 40, 84
COLOURS = ("#c0392b", "#1f6fb2", "#2e8b57", "#8e5ea2", "#b8860b", "#555555")
TICKS = 6
FONT = 'font-family="sans-serif" font-size="12"'
Points = Sequence[tuple[float, float]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Chart:
    """Named lines over one x axis. `percent`: y values are shares, shown in percent.

    With `log`, both axes are logarithmic and all values must be positive.
    """

    title: str
    x: str
    y: str
    lines: dict[str, Points]
    percent: bool = False
    log: bool = False


def render(chart: Chart) -> str:
    """The chart as one SVG document; a linear y axis begins at 0."""
    xs, ys = _ticks(chart)

    def fraction(value: float, ticks: Sequence[float]) -> float:
        low, at, high = (math.log(each) if chart.log else each for each in (ticks[0], value, ticks[-1]))
        return (at - low) / ((high - low) or 1)

    def across(x: float) -> float:
        return LEFT + fraction(x, xs) * (WIDTH - LEFT - RIGHT)

    def up(y: float) -> float:
        return HEIGHT - BOTTOM - fraction(y, ys) * (HEIGHT - TOP - BOTTOM)

    body = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" {FONT}>',
        f'<rect width="{WIDTH}" height="{HEIGHT}" fill="white"/>',
        f'<text x="{WIDTH // 2}" y="22" text-anchor="middle" font-size="14">{escape(chart.title)}</text>',
        *_axes(chart, xs, ys, across, up),
    ]
    for index, (name, line) in enumerate(chart.lines.items()):
        colour = COLOURS[index % len(COLOURS)]
        path = " ".join(f"{across(x):.1f},{up(y):.1f}" for x, y in line)
        body.append(f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="2"/>')
        x = LEFT + index % 3 * 215
        y = HEIGHT - 26 + index // 3 * 16
        body.append(f'<rect x="{x}" y="{y - 8}" width="18" height="4" fill="{colour}"/>')
        body.append(f'<text x="{x + 24}" y="{y}">{escape(name)}</text>')
    return "\n".join([*body, "</svg>", ""])


def _ticks(chart: Chart) -> tuple[list[float], list[float]]:
    """Return the labelled values of both axes. The first and last are the ends of the axis."""
    points = [point for line in chart.lines.values() for point in line]
    xs, ys = sorted({x for x, _ in points}), sorted(y for _, y in points)
    if chart.log:
        powers = range(math.floor(math.log10(ys[0])), math.ceil(math.log10(ys[-1])) + 1)
        return xs, [10.0**power for power in powers]
    steps, top = range(TICKS), _ceiling(ys[-1])
    return [xs[0] + (xs[-1] - xs[0]) * at / (TICKS - 1) for at in steps], [
        top * at / (TICKS - 1) for at in steps
    ]


def _axes(
    chart: Chart,
    xs: Sequence[float],
    ys: Sequence[float],
    across: Callable[[float], float],
    up: Callable[[float], float],
) -> list[str]:
    marks = []
    for y in ys:
        text = f"{y * 100:.3g} %" if chart.percent else f"{y:.4g}"
        marks.append(
            f'<line x1="{LEFT}" x2="{WIDTH - RIGHT}" y1="{up(y):.1f}" y2="{up(y):.1f}" stroke="#dddddd"/>'
        )
        marks.append(f'<text x="{LEFT - 6}" y="{up(y) + 4:.1f}" text-anchor="end">{text}</text>')
    for x in xs:
        at, text = HEIGHT - BOTTOM + 16, f"{x:g}" if chart.log else f"{x:.3g}"
        marks.append(f'<text x="{across(x):.1f}" y="{at}" text-anchor="middle">{text}</text>')
    middle = LEFT + (WIDTH - LEFT - RIGHT) // 2
    marks.append(
        f'<text x="{middle}" y="{HEIGHT - BOTTOM + 34}" text-anchor="middle">{escape(chart.x)}</text>'
    )
    marks.append(f'<text x="{LEFT}" y="{TOP - 6}" text-anchor="start">{escape(chart.y)}</text>')
    return marks


def _ceiling(value: float) -> float:
    """The next round number."""
    if value <= 0:
        return 1.0
    size = 10 ** math.floor(math.log10(value))
    return next(size * part for part in (1, 1.5, 2, 2.5, 3, 4, 5, 6, 8, 10) if size * part >= value)
