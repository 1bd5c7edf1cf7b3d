"""Draws all rows as one SVG image, in the style and the colours of the chart of report.py."""

import math
from collections.abc import Iterator, Mapping, Sequence

from verification.benchmarks.report import LINE_HEIGHT, MARGIN, STORES, number, text

from .results import PEER_NAMES, Comparison

# Horizontal positions in pixels. The two costs are aligned on their right ends.
COST_X = 366
PEER_COST_X = 426
PEER_X = 436
AXIS_LEFT = 556
AXIS_RIGHT = 926
WIDTH = 976

BOLD = 'font-weight="bold"'
RIGHT = 'text-anchor="end"'
# The colour of each store by its displayed name, and that of the other peers.
COLOURS = dict(STORES.values())
OTHER_COLOUR = "#d55e00"


class Axis:
    """A logarithmic axis that covers all ratios, and 1."""

    def __init__(self, ratios: Sequence[float]) -> None:
        self._low = math.log10(min(0.5, *ratios))
        self._high = math.log10(max(2, *ratios))
        exponents = range(math.floor(self._low), math.floor(self._high) + 1)
        ticks = [step * 10.0**exponent for exponent in exponents for step in (1, 3)]
        self.ticks = [tick for tick in ticks if self._low <= math.log10(tick) <= self._high]

    def x(self, ratio: float) -> float:
        fraction = (math.log10(ratio) - self._low) / (self._high - self._low)
        return AXIS_LEFT + fraction * (AXIS_RIGHT - AXIS_LEFT)


def heading(y: int, title: str, rows: int, axis: Axis) -> Iterator[str]:
    """Every section repeats the column names and the axis, because the image is taller than a screen."""
    yield text(MARGIN, y, title, f'font-size="15" {BOLD}')
    yield text(COST_X, y, "Trellis", f"{BOLD} {RIGHT}")
    yield text(PEER_COST_X, y, "Peer", f"{BOLD} {RIGHT}")
    for tick in axis.ticks:
        colour = "#000" if tick == 1 else "#d8dade"
        yield text(axis.x(tick), y, f"{tick:g}", 'text-anchor="middle" fill="#555"')
        yield f'<path d="M{axis.x(tick):.1f} {y + 4}v{rows * LINE_HEIGHT}" stroke="{colour}"/>'


def line(y: int, comparison: Comparison, axis: Axis) -> Iterator[str]:
    """The bar starts at the ratio 1, and has the colour of the cheaper side."""
    peer = PEER_NAMES[comparison.peer]
    is_loss = comparison.ratio < 1
    colour = COLOURS.get(peer, OTHER_COLOUR) if is_loss else COLOURS["Trellis"]
    end = axis.x(comparison.ratio)
    left = min(end, axis.x(1))
    width = abs(end - axis.x(1))
    yield text(MARGIN, y, comparison.row)
    yield text(COST_X, y, number(comparison.cost), RIGHT)
    yield text(PEER_COST_X, y, number(comparison.peer_cost), RIGHT)
    yield text(PEER_X, y, peer)
    yield f'<rect x="{left:.1f}" y="{y - 10}" width="{width:.1f}" height="12" fill="{colour}"/>'
    if is_loss:
        yield text(end - 4, y, format_ratio(comparison.ratio), RIGHT)
    else:
        yield text(end + 4, y, format_ratio(comparison.ratio))


def format_ratio(ratio: float) -> str:
    """A narrow loss is not rounded up to 1.00."""
    if ratio < 1:
        return f"{min(ratio, 0.99):.2f}"
    return f"{ratio:.2f}" if ratio < 10 else f"{ratio:.0f}"


def draw(sections: Mapping[str, Sequence[Comparison]], unit: str) -> str:
    axis = Axis([comparison.ratio for rows in sections.values() for comparison in rows])
    caption = (
        f"{unit} per unit of work, in Trellis and the cheapest peer; memory is in MiB. "
        "Bars show the peer's cost divided by that of Trellis, on a log axis; more is better."
    )
    y = MARGIN + 8
    elements = [text(MARGIN, y, caption)]
    for title, rows in sections.items():
        y += 2 * LINE_HEIGHT
        elements += heading(y, title, len(rows), axis)
        for comparison in rows:
            y += LINE_HEIGHT
            elements += line(y, comparison, axis)
    size = f"0 0 {WIDTH} {y + MARGIN}"
    start = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="{size}" font-family="Arial, sans-serif" font-size="11">'
    return "\n".join([start, '<rect width="100%" height="100%" fill="#fff"/>', *elements, "</svg>\n"])
