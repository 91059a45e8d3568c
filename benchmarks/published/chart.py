"""Bar charts in SVG, for light and dark pages."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple
from xml.sax.saxutils import escape

# The layout of a chart, in pixels.
WIDTH: Final = 720
LABELS: Final = 160
VALUES: Final = 140
LEGEND: Final = 135
BAR: Final = 14
GAP: Final = 12
TOP: Final = 56

COLOURS: Final = ("#0072b2", "#e69f00", "#009e73", "#cc79a7")
"""The colours of the bars in a group, in order."""

STYLE: Final = (
    "text { font: 13px sans-serif; fill: #24292f } .title { font-weight: bold }"
    " @media (prefers-color-scheme: dark) { text { fill: #e6edf3 } }"
)


class Bar(NamedTuple):
    length: float
    text: str


def bars(title: str, groups: Mapping[str, Mapping[str, Bar]], *, one_scale: bool = True) -> str:
    """Groups of horizontal bars. Without ``one_scale``, the longest of each fills the width."""
    kinds = list(dict.fromkeys(kind for values in groups.values() for kind in values))
    most = max(value for values in groups.values() for value in values.values())
    lines, y = [*_legend(title, kinds)], TOP
    for label, values in groups.items():
        scale = (WIDTH - LABELS - VALUES) / (most if one_scale else max(values.values())).length
        middle = y + len(values) * BAR / 2 + 4
        lines.append(_text(LABELS - 8, middle, label, 'text-anchor="end"'))
        for kind, value in values.items():
            width = max(1.0, value.length * scale)
            lines.append(_bar(LABELS, y, width, kinds.index(kind)))
            lines.append(_text(LABELS + width + 6, y + BAR - 3, value.text))
            y += BAR
        y += GAP
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {y}" role="img">'
    return "\n".join((head, f"<style>{STYLE}</style>", *lines, "</svg>", ""))


def _legend(title: str, kinds: list[str]) -> Iterator[str]:
    yield _text(LABELS, 18, title, 'class="title"')
    for number, kind in enumerate(kinds):
        x = LABELS + number * LEGEND
        yield _bar(x, 30, BAR, number)
        yield _text(x + BAR + 6, 41, kind)


def _bar(x: float, y: float, width: float, colour: int) -> str:
    fill = COLOURS[colour % len(COLOURS)]
    return f'<rect x="{x:g}" y="{y:g}" width="{width:.1f}" height="{BAR - 2}" fill="{fill}"/>'


def _text(x: float, y: float, text: str, more: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" {more}>{escape(text)}</text>'.replace(" >", ">")
