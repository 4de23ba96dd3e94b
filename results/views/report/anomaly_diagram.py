"""Lays out an anomaly's operations for an SVG diagram. Positions are in pixels; style.css sets the appearance.

From top to bottom, the diagram has the active faults, a row for each process involved, dimmed rows for other operations
on the same key, a row for each leader, and the time axis. An operation is a bar from invocation to response, open to
the right if no response arrived. Each drawing step adds its rows at `Drawing.height`, and then increases that height.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from rich.cells import cell_len

from raftstorm.checkers.cluster.node_timelines import RolePeriod
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import decimals_for, seconds
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.untrusted_values import plain, shorten
from raftstorm.results.views.formatting import duration_text, label, outcome_text, seconds_text
from raftstorm.results.views.report.time_scale import Scale, fit

GUTTER: Final = 118.0
LANE: Final = 22.0
ROW: Final = 54.0
DIM_ROW: Final = 24.0
LEADER_ROW: Final = 22.0
LABEL_PX: Final = 7.3
"""The width in pixels of a character of a label (12 px, fixed width)."""
SMALL_PX: Final = 6.3
"""The width in pixels of a character in the small font."""
MAX_OPERATIONS: Final = 40
MAX_NEIGHBOURS: Final = 200
MAX_DIM_ROWS: Final = 4
MAX_LANES: Final = 4
"""The limit on fault lanes. Simulated runs have many concurrent faults, which would push the operations down."""


@dataclass
class Bar:
    x: float
    y: float
    width: float
    height: float
    text: str
    caption: str
    title: str
    f: str
    outcome: str
    open: bool
    index: int
    number: int = 0
    """Its number in the anomaly, from 1; 0 for a neighbour."""


@dataclass
class Band:
    """A fault in the diagram, drawn as a labelled bar at the top, and shaded over the rows where it is certain."""

    x: float
    width: float
    y: float
    text: str
    text_x: float
    anchor: str
    colour: int
    id: str
    title: str
    sure: list[float]
    """The left and right edges of the shaded part."""


@dataclass
class Label:
    x: float
    y: float
    text: str
    dim: bool = False


@dataclass
class Gap:
    """An idle interval between operations, which is drawn compressed."""

    x: float
    right: float
    y: float
    text: str
    text_width: float


@dataclass
class Arrow:
    """An arrow for a message between two rows. The arrow of a lost message stops short of its target."""

    x: float
    y: float
    end_x: float
    end_y: float
    text: str
    text_x: float
    text_y: float
    title: str
    kind: str
    lost: bool

    @property
    def head(self) -> str:
        """The corners of the arrowhead."""
        length = math.hypot(self.end_x - self.x, self.end_y - self.y) or 1.0
        unit_x, unit_y = (self.end_x - self.x) / length, (self.end_y - self.y) / length
        back_x, back_y = self.end_x - 8 * unit_x, self.end_y - 8 * unit_y
        wings = [(back_x + side * unit_y, back_y - side * unit_x) for side in (-3.5, 3.5)]
        return " ".join(f"{x:.1f},{y:.1f}" for x, y in [(self.end_x, self.end_y), *wings])


@dataclass
class Drawing:
    width: float = 0.0
    height: float = 0.0
    left: float = GUTTER
    right: float = 0.0
    rows_top: float = 0.0
    axis_y: float = 0.0
    bands: list[Band] = field(default_factory=list)
    bars: list[Bar] = field(default_factory=list)
    leaders: list[Bar] = field(default_factory=list)
    rows: list[Label] = field(default_factory=list)
    ticks: list[Label] = field(default_factory=list)
    gaps: list[Gap] = field(default_factory=list)
    arrows: list[Arrow] = field(default_factory=list)
    """Messages between nodes, in diagrams whose rows are nodes (violation_diagram.py)."""
    found: list[Label] = field(default_factory=list)
    """Marks where an invariant violation was detected."""
    left_out: int = 0
    """The number of operations beyond MAX_OPERATIONS, which are not drawn."""


@dataclass(frozen=True)
class DiagramContext:
    """The faults and leaders of a run, which form the background of every diagram."""

    faults: Sequence[Fault]
    colours: Mapping[str, int]
    leaders: Sequence[RolePeriod]
    end_ns: int


def draw(
    operations: Sequence[Operation],
    neighbours: Callable[[int, int], Iterable[Operation]],
    context: DiagramContext,
    moments: Sequence[int] = (),
) -> Drawing:
    """Lays out an anomaly's `operations`, given in invocation order, and further relevant `moments` in nanoseconds.

    At least one of the two must be non-empty. `neighbours` returns the other operations to draw in a period.
    """
    drawn = operations[:MAX_OPERATIONS]
    scale = _scale(drawn, moments)
    picture = Drawing(right=scale.positions[-1], left_out=len(operations) - len(drawn))
    picture.width = picture.right + 8
    draw_faults(picture, context, scale)
    row_tops = _draw_operations(picture, drawn, scale)
    _draw_neighbours(picture, _nearest(neighbours(scale.begin_ns, scale.end_ns), drawn, scale), scale, row_tops)
    _draw_leaders(picture, context, scale)
    draw_axis(picture, drawn, scale)
    return picture


def response_ns(operation: Operation) -> int | None:
    """Returns the time of a definite response, or None if the outcome is unknown."""
    completion = operation.completion
    return None if completion is None or completion.type is EventType.INFO else completion.time


def window(operations: Sequence[Operation]) -> tuple[int, int]:
    """Returns the time interval from the operations' first invocation to their last invocation or definite response."""
    begins = [operation.invoke.time for operation in operations]
    ends = [end for operation in operations if (end := response_ns(operation)) is not None]
    return min(begins), max([*begins, *ends])


def _moments(operation: Operation) -> list[int]:
    end = response_ns(operation)
    return [operation.invoke.time] if end is None else [operation.invoke.time, end]


def _scale(operations: Sequence[Operation], more: Sequence[int]) -> Scale:
    moments = [*more, *(moment for operation in operations for moment in _moments(operation))]
    needs = []  # the start, the end and the minimum width of each bar
    for operation in operations:
        end = response_ns(operation)
        if end is not None and end > operation.invoke.time:
            needs.append((operation.invoke.time, end, _required_width(operation)))
    return fit(moments, needs, GUTTER)


def _required_width(operation: Operation) -> float:
    text, caption = shorten(label(operation), 28), _caption(operation)
    return max(34 + LABEL_PX * cell_len(text), 4 + SMALL_PX * cell_len(caption))


def _caption(operation: Operation) -> str:
    node = operation.node
    parts = [plain(operation.key, 14) if operation.key is not None else "", plain(node, 12) if node else ""]
    if operation.log_index is not None:
        parts.append(f"log {operation.log_index}")
    return " · ".join(filter(None, parts))


def title(operation: Operation) -> str:
    """Describes an operation in one line, for its tooltip."""
    end = response_ns(operation)
    until = f"{seconds_text(end, 6)} s ({duration_text(end - operation.invoke.time)})" if end is not None else "…"
    return (
        f"process {operation.process}: {label(operation)} {_caption(operation)}, from "
        f"{seconds_text(operation.invoke.time, 6)} s to {until}, {outcome_text(operation)}, event {operation.invoked}"
    )


def _bar(operation: Operation, scale: Scale, y: float, height: float, number: int = 0) -> Bar:
    x = scale.at(operation.invoke.time)
    end = response_ns(operation)
    right = scale.positions[-1] if end is None else scale.at(end)
    width = max(right - x, 3.0)
    text = shorten(label(operation), 28)
    is_involved = number > 0  # only the anomaly's own operations are numbered
    fits = is_involved or LABEL_PX * 0.86 * cell_len(text) <= width - 6
    return Bar(
        x=x,
        y=y,
        width=width,
        height=height,
        text=text if fits else "",
        caption=_caption(operation) if is_involved else "",
        title=title(operation),
        f=operation.f,
        outcome=operation.outcome.value,
        open=end is None,
        index=operation.invoked,
        number=number,
    )


def _draw_operations(picture: Drawing, operations: Sequence[Operation], scale: Scale) -> dict[int, float]:
    """Returns the top of each process's row."""
    picture.rows_top = picture.height
    row_tops: dict[int, float] = {}
    for number, operation in enumerate(operations, 1):
        if operation.process not in row_tops:
            row_tops[operation.process] = picture.height
            picture.rows.append(Label(GUTTER - 12, picture.height + 24, shorten(f"process {operation.process}", 14)))
            picture.height += ROW
        picture.bars.append(_bar(operation, scale, row_tops[operation.process] + 6, 28, number))
    return row_tops


def _nearest(neighbours: Iterable[Operation], operations: Sequence[Operation], scale: Scale) -> list[Operation]:
    """Selects the surrounding operations to draw, preferring those closest to the anomaly's last operation."""
    involved = {operation.invoked for operation in operations}
    last = operations[-1].invoke.time if operations else scale.begin_ns
    inside = [other for other in neighbours if other.invoked not in involved and _is_visible(other, scale)]
    nearest = sorted(inside, key=lambda other: abs(other.invoke.time - last))[:MAX_NEIGHBOURS]
    return sorted(nearest, key=lambda other: other.invoked)


def _is_visible(operation: Operation, scale: Scale) -> bool:
    """An operation without a response is drawn only if it began in the period shown."""
    last_ns = response_ns(operation) or operation.invoke.time
    return operation.invoke.time <= scale.end_ns and last_ns >= scale.begin_ns


def _draw_neighbours(
    picture: Drawing, neighbours: Sequence[Operation], scale: Scale, involved_row_tops: dict[int, float]
) -> None:
    """Draws the surrounding operations. Those of processes not involved in the anomaly get separate, dimmed rows."""
    bar_tops = {process: row_top + 12 for process, row_top in involved_row_tops.items()}
    other_processes = dict.fromkeys(op.process for op in neighbours if op.process not in involved_row_tops)
    for process in list(other_processes)[:MAX_DIM_ROWS]:
        bar_tops[process] = picture.height + 4
        picture.rows.append(Label(GUTTER - 12, picture.height + 16, shorten(f"process {process}", 14), dim=True))
        picture.height += DIM_ROW
    picture.bars += [_bar(op, scale, bar_tops[op.process], height=16) for op in neighbours if op.process in bar_tops]


class _Lanes:
    """Parallel rows that are filled from left to right, without overlap."""

    def __init__(self, count: int) -> None:
        self._free_from = [0.0] * count
        self.used = 0

    def reserve(self, left: float, right: float) -> int | None:
        """Takes this stretch of the first lane in which it is free, and returns that lane, if there is one."""
        for lane, free_from in enumerate(self._free_from):
            if free_from <= left:
                self._free_from[lane] = right
                self.used = max(self.used, lane + 1)
                return lane
        return None


def draw_faults(picture: Drawing, context: DiagramContext, scale: Scale) -> None:
    """Packs faults into lanes of labelled bars without overlap. Faults that do not fit are only counted."""
    lanes = _Lanes(MAX_LANES)
    left_out = 0
    for fault in faults_within(context, scale.begin_ns, scale.end_ns):
        if band := _place_band(fault, context, scale, lanes):
            picture.bands.append(band)
        else:
            left_out += 1
    margin = 10 if lanes.used else 4
    picture.height = lanes.used * LANE + margin
    if left_out:
        picture.rows.append(Label(GUTTER - 12, 17, plural(left_out, "more fault"), dim=True))


def _place_band(fault: Fault, context: DiagramContext, scale: Scale, lanes: _Lanes) -> Band | None:
    """Reserves room for a fault with the longest label that fits. Returns None if no lane has room."""
    left, right = scale.at(fault.from_ns), scale.at(fault.to_ns(context.end_ns))
    for text in (fault.name, f"{fault.label} {fault.kind}", fault.label):
        text_width = 12 + SMALL_PX * cell_len(text)
        if left + text_width <= scale.positions[-1]:
            anchor, text_x = "start", left + 6
            lane = lanes.reserve(left, max(right, left + text_width) + 6)
        else:  # the label would leave the picture, so it ends where the fault does
            anchor, text_x = "end", max(right - 6, GUTTER + text_width)
            lane = lanes.reserve(min(left, right - text_width), right + 6)
        if lane is not None:
            return Band(
                x=left,
                width=max(right - left, 2.0),
                y=4 + lane * LANE,
                text=text,
                text_x=text_x,
                anchor=anchor,
                colour=context.colours[fault.kind],
                id=fault.id,
                title=_fault_title(fault, context.end_ns),
                sure=[scale.at(time) for time in fault.certain_period(context.end_ns)],
            )
    return None


def _fault_title(fault: Fault, end_ns: int) -> str:
    lifted = f"to {seconds_text(fault.to_ns(end_ns))} s" if fault.lifted else "and never confirmed healed"
    onset = fault.onset()
    earliest = "" if onset.is_precise else f"sometime between {seconds_text(onset.earliest)} s and "
    state = "active" if fault.effective else "perhaps active"
    return f"{fault.name}, {state} from {earliest}{seconds_text(onset.latest)} s {lifted}"


def faults_within(context: DiagramContext, begin_ns: int, end_ns: int) -> list[Fault]:
    return [fault for fault in context.faults if fault.overlaps(begin_ns, end_ns)]


def leaders_within(context: DiagramContext, begin_ns: int, end_ns: int) -> list[RolePeriod]:
    return [span for span in context.leaders if span.begin_ns <= end_ns and span.end_ns >= begin_ns]


def _draw_leaders(picture: Drawing, context: DiagramContext, scale: Scale) -> None:
    spans = leaders_within(context, scale.begin_ns, scale.end_ns)
    for node in dict.fromkeys(span.node for span in spans):
        picture.rows.append(Label(GUTTER - 12, picture.height + 19, plain(node, 15), dim=True))
        for span in spans:
            if span.node == node:
                picture.leaders.append(leader_bar(span, scale, picture.height + 7))
        picture.height += LEADER_ROW
    picture.height += 8 if spans else 0


def leader_bar(span: RolePeriod, scale: Scale, y: float) -> Bar:
    x = scale.at(span.begin_ns)
    width = max(scale.at(span.end_ns) - x, 2.0)
    if span.term is None:
        role = "leader"
        labels = ["leader"]
    else:
        role = f"leader of term {span.term}"
        labels = [f"leader, term {span.term}", f"term {span.term}", str(span.term)]
    text = next((text for text in labels if SMALL_PX * len(text) + 8 <= width), "")
    times = f"from {seconds_text(span.begin_ns)} s to {seconds_text(span.end_ns)} s"
    tooltip = f"{plain(span.node, 40)} believed it was the {role} {times}"
    return Bar(x, y, width, 16, text, caption="", title=tooltip, f="leader", outcome="ok", open=False, index=-1)


def draw_axis(picture: Drawing, operations: Sequence[Operation], scale: Scale) -> None:
    """Labels the start and end times of the operations, in two rows, and the lengths of the gaps between them."""
    picture.axis_y = picture.height + 4
    moments = scale.moments[1:-1]  # the outer two are the picture's edges
    decimals = decimals_for(moments)
    rows = _Lanes(2)
    for moment in moments:
        text = seconds(moment, decimals)  # rounded as in the anomaly's text
        x = scale.at(moment)
        half_width = SMALL_PX * len(text) / 2 + 4
        row = rows.reserve(x - half_width, x + half_width)
        if row is None:
            picture.ticks.append(Label(x, picture.axis_y + 16, ""))
        else:
            picture.ticks.append(Label(x, picture.axis_y + 16 + 14 * row, text))
    labels_bottom = picture.axis_y + (44 if rows.used == 2 else 30)
    _draw_gaps(picture, operations, scale, labels_bottom)
    picture.height = labels_bottom + 8


def _draw_gaps(picture: Drawing, operations: Sequence[Operation], scale: Scale, y: float) -> None:
    spans = [(operation.invoke.time, response_ns(operation)) for operation in operations]
    for before, after in pairwise(scale.moments[1:-1]):
        busy = any(begin <= before and end is not None and end >= after for begin, end in spans)
        text = duration_text(after - before)
        x, right, text_width = scale.at(before), scale.at(after), SMALL_PX * len(text)
        if not busy and text_width + 24 <= right - x:
            picture.gaps.append(Gap(x, right, y, text, text_width))
