"""Anomalies on the page: the checker's words, the operations, and what else happened at the time."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.history import Operation
from raftstorm.checkers.raft_invariants import INVARIANTS
from raftstorm.results.cause.claims import Cause
from raftstorm.results.cause.evidence import Evidence
from raftstorm.results.cause.verdict_json import find_causes, stored
from raftstorm.results.report.anomaly_diagram import Drawing, Scene, draw, faults_within, leaders_within, window
from raftstorm.results.report.cycle_diagram import Ring, ring
from raftstorm.results.report.faults import Fault
from raftstorm.results.report.leadership import Span
from raftstorm.results.report.run_data import Material
from raftstorm.results.report.untrusted_values import is_flat, listing, mapping, mappings, plain, whole

MOST_DRAWN: Final = 20
"""Further anomalies are described only in words: one lost write can break hundreds of reads."""
MOST_TOLD: Final = 500
MOST_LEADERS: Final = 8


@dataclass(frozen=True)
class Contradiction:
    """`number` from 1, in the order of verdict.json."""

    number: int
    kind: str
    text: str
    key: str | None
    checker: str
    details: Mapping[str, Any]
    operations: Sequence[Operation]
    unknown_operations: int
    """Operations that the verdict names but the history does not have."""
    drawing: Drawing | None = None
    circle: Ring | None = None
    """Transactions each of which must come before the next."""
    faults: Sequence[Fault] = ()
    leaders: Sequence[Span] = ()

    @property
    def jump(self) -> str:
        return ",".join(str(operation.invoked) for operation in self.operations)


class Context:
    """Finds operations by their event index, and those on the same key or by the same processes."""

    def __init__(self, material: Material, scene: Scene) -> None:
        self.scene = scene
        self._operations = material.operations

    @cached_property
    def by_index(self) -> Mapping[int, Operation]:
        """By the index of the invocation and of the completion: checkers may name either."""
        found = {op.completion.index: op for op in self._operations if op.completion is not None}
        return found | {op.invoked: op for op in self._operations}

    @cached_property
    def by_key(self) -> Mapping[str | None, Sequence[Operation]]:
        groups: dict[str | None, list[Operation]] = defaultdict(list)
        for operation in self._operations:
            groups[operation.key].append(operation)
        return groups

    def neighbours(self, operations: Sequence[Operation]) -> Iterable[Operation]:
        """On the same key; if several keys are involved, those of the same processes."""
        keys = {operation.key for operation in operations}
        if len(keys) == 1:
            return self.by_key.get(keys.pop(), ())
        processes = {operation.process for operation in operations}
        return (operation for operation in self._operations if operation.process in processes)


def anomalies(verdict: Mapping[str, Any] | None) -> list[dict[str, Any]]:
    """All anomalies with their checker's name: verdict.json's own list, or collected from its results."""
    if verdict is None:
        return []
    whole_list = mappings(verdict.get("anomalies"))
    if whole_list:
        return whole_list
    return [
        {"checker": result.get("checker"), **anomaly}
        for result in mappings(verdict.get("checkers"))
        for anomaly in mappings(result.get("anomalies"))
    ]


@dataclass(frozen=True)
class Group:
    """Contradictions with one cause."""

    clearest: Contradiction
    rest: Sequence[Contradiction] = ()
    cause: Cause | None = None
    """None where it is not known; then they are of one kind."""

    @property
    def demand(self) -> str:
        """What the broken rule demands, if it is one of those that rules of causes name."""
        invariant = None if self.cause is None else INVARIANTS.get(self.cause.rule)
        return "" if invariant is None else invariant.text

    @property
    def proof(self) -> Contradiction:
        """Whose picture belongs to the sentence: what the simulator saw is a sentence of its own."""
        text = None if self.cause is None else self.cause.text
        return next((item for item in self.rest if item.text == text), self.clearest)


def causes_of(material: Material) -> Sequence[Cause]:
    """As verdict.json has them; found anew if an older version wrote that."""
    verdict = material.verdict or {}
    if (told := stored(verdict)) is not None:
        return told
    nemesis = [event for event in material.events if event.process == NEMESIS]
    whole_logs = {log.node: log.text for log in material.logs if not log.left_out}
    evidence = Evidence(
        material.operations, nemesis, material.end_ns, material.traces, material.run, material.statuses, whole_logs
    )
    return find_causes({**verdict, "anomalies": anomalies(material.verdict)}, evidence)


def tell(material: Material, scene: Scene, causes: Sequence[Cause] = ()) -> list[Contradiction]:
    """In the order of verdict.json. The clearest of each cause is always drawn."""
    context = Context(material, scene)
    told = anomalies(material.verdict)[:MOST_TOLD]
    drawn = {*range(MOST_DRAWN), *(place for cause in causes for place in cause.anomalies[:1])}
    return [_tell(place + 1, anomaly, context, place in drawn) for place, anomaly in enumerate(told)]


def grouped(contradictions: Sequence[Contradiction], causes: Sequence[Cause]) -> list[Group]:
    """In the order of the causes; what nothing explains comes last, by its kind."""
    groups, left = [], dict(enumerate(contradictions))
    for cause in causes:
        own = [left.pop(place) for place in cause.anomalies if cause.rule and place in left]
        groups += [Group(own[0], own[1:], cause)] if own else []
    kinds: dict[tuple[str, str], list[Contradiction]] = defaultdict(list)
    for item in left.values():
        kinds[item.checker, item.kind].append(item)
    return [*groups, *(Group(own[0], own[1:]) for own in kinds.values())]


def _tell(number: int, anomaly: Mapping[str, Any], context: Context, drawn: bool) -> Contradiction:
    indexes = [index for value in listing(anomaly.get("operations")) if (index := whole(value)) is not None]
    found = {op.invoked: op for index in indexes if (op := context.by_index.get(index)) is not None}
    operations = sorted(found.values(), key=lambda operation: operation.invoked)
    details = mapping(anomaly.get("details"))
    moments = _moments(details, context.scene) if not operations else []
    faults, leaders = _meanwhile(operations, moments, context.scene)
    return Contradiction(
        number=number,
        kind=_title(plain(anomaly.get("kind") or "anomaly", 60)),
        text=plain(anomaly.get("text") or "", 4000),
        key=None if anomaly.get("key") is None else plain(anomaly["key"], 80),
        checker=plain(anomaly.get("checker") or "", 80),
        details={plain(name, 60): value for name, value in details.items() if is_flat(value)},
        operations=operations,
        unknown_operations=sum(index not in context.by_index for index in indexes),
        drawing=_drawing(operations, moments, context) if drawn else None,
        circle=ring(details) if drawn else None,
        faults=faults,
        leaders=leaders[:MOST_LEADERS],
    )


def _title(kind: str) -> str:
    """'Stale read'; names that begin with a capital letter do not change: 'G-single-realtime'."""
    return kind if kind[:1].isupper() else kind.replace("-", " ").capitalize()


def _moments(details: Mapping[str, Any], scene: Scene) -> list[int]:
    """The relevant times for an anomaly of a term, which names no operations."""
    term = whole(details.get("term"))
    spans = [span for span in scene.leaders if term is not None and span.term == term]
    return sorted({moment for span in spans for moment in (span.begin_ns, span.end_ns)})


def _meanwhile(operations: Sequence[Operation], moments: Sequence[int], scene: Scene) -> tuple[list[Fault], list[Span]]:
    if not operations and not moments:
        return [], []
    begin, end = window(operations) if operations else (moments[0], moments[-1])
    return faults_within(scene, begin, end), leaders_within(scene, begin, end)


def _drawing(operations: Sequence[Operation], moments: Sequence[int], context: Context) -> Drawing | None:
    if not operations and not moments:
        return None
    neighbours = context.neighbours(operations) if operations else ()
    return draw(operations, neighbours, context.scene, moments)
