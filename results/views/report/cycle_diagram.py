"""Lays out a dependency cycle of transactions for an SVG diagram. Positions are in pixels.

Each transaction is a box that lists its steps. The boxes lie on an ellipse in cycle order, clockwise from the top; a
cycle of two is drawn side by side. Each arrow is labelled with the dependency that orders its two transactions.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from rich.cells import cell_len

from raftstorm.results.storage.untrusted_values import listing, mappings, plain, shorten, whole

MAX_BOXES: Final = 12
MAX_LINES: Final = 7
LINE: Final = 17.0
CHARACTER: Final = 7.3
SMALL: Final = 6.6
"""The width in pixels of a character of a step, and of an arrow's label."""
BETWEEN: Final = 120.0
"""Space between neighbours, for the arrows and their labels."""
BEND: Final = 34.0
MARGIN: Final = 16.0
TYPES: Final = ("ww", "wr", "rw", "process", "realtime")


@dataclass
class Box:
    """The box that represents a transaction in the diagram, centred at (`x`, `y`)."""

    name: str
    head: str
    lines: Sequence[str]
    index: int
    x: float = 0.0
    y: float = 0.0
    width: float = 0.0
    height: float = 0.0

    @property
    def left(self) -> float:
        return self.x - self.width / 2

    @property
    def top(self) -> float:
        return self.y - self.height / 2


@dataclass
class Arrow:
    type: str
    ends: str
    """'T1 → T2'"""
    label: str
    text: str
    path: str = ""
    head: str = ""
    x: float = 0.0
    y: float = 0.0
    """`x` and `y` are the centre of the label."""

    @property
    def width(self) -> float:
        return SMALL * cell_len(self.label) + 12


@dataclass
class CycleDiagram:
    width: float
    height: float
    boxes: list[Box] = field(default_factory=list)
    arrows: list[Arrow] = field(default_factory=list)


Point = tuple[float, float]


def draw_cycle(details: Mapping[str, Any]) -> CycleDiagram | None:
    """Lays out a dependency cycle.

    Returns None if the details contain no cycle, or one that is malformed or too large to draw.
    """
    edges = [edge for edge in mappings(details.get("edges")) if edge.get("type") in TYPES]
    boxes = {box.name: box for node in mappings(details.get("nodes")) if (box := _box(node)) is not None}
    order = list(dict.fromkeys(str(edge.get("from")) for edge in edges))
    known = all(str(edge.get(end)) in boxes for edge in edges for end in ("from", "to"))
    if not known or not 2 <= len(order) <= MAX_BOXES or set(order) != set(boxes):
        return None
    picture = _place_boxes([boxes[name] for name in order])
    centre = picture.width / 2, picture.height / 2
    for edge in edges:
        picture.arrows.append(_arrow(edge, boxes[str(edge["from"])], boxes[str(edge["to"])], centre))
    return picture


def _box(node: Mapping[str, Any]) -> Box | None:
    name, index = node.get("name"), whole(node.get("operation"))
    if not isinstance(name, str) or index is None:
        return None
    lines = [shorten(plain(line), 34) for line in listing(node.get("steps"))]
    if len(lines) > MAX_LINES:
        lines = [*lines[: MAX_LINES - 1], f"and {len(lines) - MAX_LINES + 1} more"]
    head = f"process {plain(node.get('process'), 12)}"
    box = Box(plain(name, 8), head, lines, index)
    widest = max([len(box.name) + len(head) + 3, *map(cell_len, lines)])
    box.width, box.height = max(130.0, CHARACTER * widest + 24), 34 + LINE * len(lines)
    return box


def _place_boxes(boxes: Sequence[Box]) -> CycleDiagram:
    count = len(boxes)
    wide, high = max(box.width for box in boxes), max(box.height for box in boxes)
    if count == 2:
        dx, dy = (wide + BETWEEN + 60) / 2, 0.0
    else:
        dx, dy = ((size + BETWEEN) * max(0.72, count / 5.5) for size in (wide, high))
    padding = BEND + 30 if count == 2 else BEND / 2
    picture = CycleDiagram(2 * dx + wide + 2 * MARGIN, 2 * dy + max(high, 2 * padding) + 2 * MARGIN + 20)
    begin = math.pi if count == 2 else -math.pi / 2
    for position, box in enumerate(boxes):
        angle = begin + 2 * math.pi * position / count
        box.x = picture.width / 2 + dx * math.cos(angle)
        box.y = picture.height / 2 + dy * math.sin(angle)
    picture.boxes = list(boxes)
    return picture


def _arrow(edge: Mapping[str, Any], begin: Box, end: Box, centre: Point) -> Arrow:
    """Lays out a curved arrow.

    It bends away from the diagram's centre or, in a cycle of two transactions, to its own left.
    """
    kind, key = str(edge["type"]), edge.get("key")
    label = f"{kind} {plain(key, 16)}" if isinstance(key, str) and key else kind
    arrow = Arrow(kind, f"{begin.name} → {end.name}", label, plain(edge.get("text") or "", 1000))
    control = _control((begin.x, begin.y), (end.x, end.y), centre)
    start, stop = _border(begin, control), _border(end, control)
    arrow.path = f"M{start[0]:.1f} {start[1]:.1f}Q{control[0]:.1f} {control[1]:.1f} {stop[0]:.1f} {stop[1]:.1f}"
    arrow.head = _head(control, stop)
    arrow.x = (start[0] + 2 * control[0] + stop[0]) / 4
    arrow.y = (start[1] + 2 * control[1] + stop[1]) / 4
    return arrow


def _control(begin: Point, end: Point, centre: Point) -> Point:
    dx, dy = end[0] - begin[0], end[1] - begin[1]
    length = math.hypot(dx, dy) or 1.0
    half = (begin[0] + end[0]) / 2, (begin[1] + end[1]) / 2
    outward = half[0] - centre[0], half[1] - centre[1]
    left = dy / length, -dx / length
    straight = math.hypot(*outward) < 1.0
    side = 1.0 if straight or left[0] * outward[0] + left[1] * outward[1] >= 0 else -1.0
    bend = 2 * BEND if straight else BEND
    return half[0] + side * bend * left[0], half[1] + side * bend * left[1]


def _border(box: Box, towards: Point) -> Point:
    """Returns the point just outside a box on the line from its centre to a target point."""
    dx, dy = towards[0] - box.x, towards[1] - box.y
    reach = min(
        (box.width / 2 + 4) / abs(dx) if dx else math.inf,
        (box.height / 2 + 4) / abs(dy) if dy else math.inf,
        1.0,
    )
    return box.x + dx * reach, box.y + dy * reach


def _head(control: Point, stop: Point) -> str:
    """Returns the corners of an arrowhead."""
    dx, dy = stop[0] - control[0], stop[1] - control[1]
    length = math.hypot(dx, dy) or 1.0
    x, y = dx / length, dy / length
    back = stop[0] - 11 * x, stop[1] - 11 * y
    corners = [stop, (back[0] - 5 * y, back[1] + 5 * x), (back[0] + 5 * y, back[1] - 5 * x)]
    return " ".join(f"{corner[0]:.1f},{corner[1]:.1f}" for corner in corners)
