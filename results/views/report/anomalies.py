"""Prepares anomalies for the report: their operations, their diagrams, and the faults and leaders at the time."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain
from typing import Any, Final

from raftstorm.checkers.cluster.node_timelines import RolePeriod
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.selection import in_flight
from raftstorm.checkers.raft.catalog import INVARIANTS
from raftstorm.checkers.units import NS
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.polled_violations import Poll, polls_of, telling_fields
from raftstorm.results.analysis.cause.verdict_json import find_causes
from raftstorm.results.analysis.sent_requests import REQUESTS, forms_of, request_lines
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.clocks import injected_offset
from raftstorm.results.model.run_data import RunData
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.claims import Cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict
from raftstorm.results.storage.untrusted_values import is_flat, listing, plain, whole
from raftstorm.results.views.contained import contained_value
from raftstorm.results.views.headline import anomaly_title
from raftstorm.results.views.report.anomaly_diagram import (
    DiagramContext,
    Drawing,
    draw,
    faults_within,
    leaders_within,
    window,
)
from raftstorm.results.views.report.cycle_diagram import CycleDiagram, draw_cycle

MAX_QUOTED_LOG_BYTES: Final = 1 << 20
MAX_DRAWN: Final = 20
"""Further anomalies get no diagram, since one lost write can invalidate hundreds of reads."""
MAX_LISTED: Final = 500
MAX_LEADERS: Final = 8


@dataclass(frozen=True)
class AnomalyView:
    """An anomaly as the report shows it."""

    position: int
    """In the list of verdict.json."""
    number: int
    """It counts from 1 in the order of the report, so the headline's anomaly is the first."""
    kind: str
    text: str
    key: str | None
    checker: str
    details: Mapping[str, Any]
    operations: Sequence[Operation]
    unknown_operations: int
    """The number of operations that the verdict names but the history lacks."""
    drawing: Drawing | None = None
    cycle: CycleDiagram | None = None
    """The dependency cycle of a transactional anomaly."""
    faults: Sequence[Fault] = ()
    leaders: Sequence[RolePeriod] = ()
    clock_offsets: Mapping[str, str] = field(default_factory=dict)
    """Each node's offset, if the anomaly overlaps a clock fault."""
    forms: Sequence[str] = ()
    requests: Sequence[str] = ()
    polls: Sequence[Poll] = ()
    marked: Sequence[Sequence[str]] = ()
    """For each of the `polls`, the fields that show the violation."""
    moment_ns: int | None = None
    """When it showed."""

    @property
    def jump(self) -> str:
        """The event indexes of the operations, for links to the timeline."""
        return ",".join(str(operation.invoked) for operation in self.operations)


@dataclass(frozen=True)
class Group:
    """Anomalies with the same cause."""

    clearest: AnomalyView
    rest: Sequence[AnomalyView] = ()
    cause: Cause | None = None
    """None if the cause is unknown, in which case the anomalies share their kind and checker."""

    @property
    def invariant_text(self) -> str:
        """The title and statement of the violated invariant, or an empty string."""
        invariant = None if self.cause is None else INVARIANTS.get(self.cause.rule)
        return "" if invariant is None else f"{invariant.title} ({invariant.text})"

    @property
    def illustrated(self) -> AnomalyView:
        """The anomaly to draw. If the simulator reported the cause itself as an anomaly, that one is preferred."""
        if self.cause is None:
            return self.clearest
        return next((view for view in self.rest if view.text == self.cause.text), self.clearest)


def causes_of(data: RunData) -> Sequence[Cause]:
    """Returns the causes in verdict.json, or computes them if it records none."""
    verdict = data.result
    if verdict.causes or not verdict.anomalies:
        return verdict.causes
    logs = {}
    for log in data.logs:
        with suppress(OSError):  # the log panel reports it
            if log.node is not None and log.size <= MAX_QUOTED_LOG_BYTES:
                logs[log.name] = log.path.read_text("utf-8", "replace")
    model = data.model
    evidence = Evidence(model.operations, model.nemesis, model.end_ns, model.traces, model.info, model.statuses, logs)
    return find_causes(verdict, evidence)


def describe_anomalies(data: RunData, context: DiagramContext, causes: Sequence[Cause] = ()) -> list[AnomalyView]:
    """Returns the first anomalies of verdict.json, and the clearest one of each cause, wherever that is in the list."""
    clearest, numbers = set(_clearest_positions(causes)), anomaly_numbers(data.result, causes)
    views = []
    for position, anomaly in enumerate(data.result.anomalies):
        if position < MAX_LISTED or position in clearest:
            number, drawn = numbers[position], position < MAX_DRAWN or position in clearest
            describe = partial(_describe, position, number, data, context, drawn)
            views.append(contained_value("its operations", describe, partial(_text_only, position, number, anomaly)))
    return views


def _text_only(position: int, number: int, anomaly: StoredAnomaly, error: str) -> AnomalyView:
    return AnomalyView(
        position=position,
        number=number,
        kind=anomaly_title(anomaly),
        text=f"{plain(anomaly.text, 4000)}. {error}",
        key=None if anomaly.key is None else plain(anomaly.key, 80),
        checker=plain(anomaly.checker, 80),
        details={},
        operations=(),
        unknown_operations=0,
    )


def anomaly_numbers(verdict: StoredVerdict, causes: Sequence[Cause]) -> dict[int, int]:
    """Maps positions in verdict.json to the numbers in the report, which are in the order of `group_by_cause`."""
    positions = range(len(verdict.anomalies))
    explained = dict.fromkeys(position for cause in causes if cause.is_known for position in cause.anomalies)
    by_kind: dict[tuple[str, str], list[int]] = defaultdict(list)
    for position in (*_clearest_positions(causes), *positions):
        if position in positions and position not in explained:
            anomaly = verdict.anomalies[position]
            by_kind[plain(anomaly.checker, 80), anomaly_title(anomaly)].append(position)
    ordered = dict.fromkeys(each for each in chain(explained, *by_kind.values()) if each in positions)
    return {position: number for number, position in enumerate(ordered, 1)}


def _clearest_positions(causes: Sequence[Cause]) -> list[int]:
    """A cause lists the positions of its anomalies in verdict.json, with the clearest example first."""
    return [cause.anomalies[0] for cause in causes if cause.anomalies]


def group_by_cause(views: Sequence[AnomalyView], causes: Sequence[Cause]) -> list[Group]:
    """Groups anomalies by cause. Unexplained ones come last, grouped by checker and kind."""
    ungrouped = {view.position: view for view in views}

    def take(positions: Iterable[int]) -> list[AnomalyView]:
        return [ungrouped.pop(position) for position in positions if position in ungrouped]

    groups = []
    for cause in causes:
        members = take(cause.anomalies) if cause.is_known else []
        if members:
            groups.append(Group(members[0], members[1:], cause))
    with_diagram = take(_clearest_positions(causes))  # these must lead their groups
    return groups + _group_by_kind([*with_diagram, *ungrouped.values()])


def _group_by_kind(views: Iterable[AnomalyView]) -> list[Group]:
    by_kind: dict[tuple[str, str], list[AnomalyView]] = defaultdict(list)
    for view in views:
        by_kind[view.checker, view.kind].append(view)
    return [Group(members[0], members[1:]) for members in by_kind.values()]


def _describe(position: int, number: int, data: RunData, context: DiagramContext, drawn: bool) -> AnomalyView:
    anomaly, model = data.result.anomalies[position], data.model
    mentioned = [index for index in listing(anomaly.details.get("also_told_of")) if isinstance(index, int)]
    operations = model.operations_at([*anomaly.operations, *mentioned])
    polls = sorted(polls_of(anomaly), key=lambda poll: (poll.node, poll.polled))
    view = AnomalyView(
        position=position,
        number=number,
        kind=anomaly_title(anomaly),
        text=plain(anomaly.text, 4000),
        key=None if anomaly.key is None else plain(anomaly.key, 80),
        checker=plain(anomaly.checker, 80),
        details={
            plain(name, 60): value for name, value in anomaly.details.items() if name != REQUESTS and is_flat(value)
        },
        operations=operations,
        forms=forms_of(anomaly),
        requests=request_lines(anomaly),
        polls=polls,
        marked=[telling_fields(poll, anomaly) if poll.contradicts else () for poll in polls],
        moment_ns=window(operations)[1] if operations else whole(anomaly.details.get("at_ns")),
        unknown_operations=sum(1 for index in anomaly.operations if not model.operations_at([index])),
        cycle=draw_cycle(anomaly.details) if drawn else None,
    )
    context = replace(context, leaders=model.about(operations).leader_periods)  # of the operations' replication group
    moments = [] if operations else _term_boundaries(anomaly.details, context)
    if not operations and not moments:
        return view  # nothing places the anomaly in time
    begin_ns, end_ns = window(operations) if operations else (moments[0], moments[-1])
    faults = faults_within(context, begin_ns, end_ns)
    return replace(
        view,
        drawing=draw(operations, partial(_neighbours, operations, model), context, moments) if drawn else None,
        faults=faults,
        clock_offsets=_clock_offsets(model, faults, begin_ns, end_ns),
        leaders=leaders_within(context, begin_ns, end_ns)[:MAX_LEADERS],
    )


def _clock_offsets(model: RunModel, faults: Sequence[Fault], begin_ns: int, end_ns: int) -> dict[str, str]:
    if not any(Effect.SKEWS_CLOCK in fault.effects for fault in faults):
        return {}
    offsets = {node: injected_offset(node, faults, (begin_ns, end_ns), model.end_ns) for node in model.nodes}
    return {plain(node, 40): _offset_text(offset) for node, offset in offsets.items()}


def _offset_text(offset_ns: tuple[int, int] | None) -> str:
    if offset_ns is None:
        return "unknown"
    least, greatest = (f"{round(each / NS, 3):+g} s" if each else "0" for each in offset_ns)
    return least if least == greatest else f"between {least} and {greatest}"


def _term_boundaries(details: Mapping[str, Any], context: DiagramContext) -> list[int]:
    """Returns the times to draw for an anomaly that refers to a Raft term rather than to operations."""
    term = whole(details.get("term"))
    spans = [span for span in context.leaders if term is not None and span.term == term]
    return sorted({moment for span in spans for moment in (span.begin_ns, span.end_ns)})


def _neighbours(operations: Sequence[Operation], model: RunModel, begin_ns: int, end_ns: int) -> Iterable[Operation]:
    """Returns the other operations on the anomaly's key or, if several keys are involved, by the same processes."""
    keys = {operation.key for operation in operations}
    if len(keys) == 1:
        return model.on_key(keys.pop())
    processes = {operation.process for operation in operations}
    during = in_flight(model.operations, begin_ns, end_ns) if processes else ()
    return (operation for operation in during if operation.process in processes)
