"""Reconstructs when each fault was active, in two steps.

1. `fault_intervals` groups the nemesis's events by fault id. A fault has up to four: `begin`, `begun`, `end`, `ended`.
2. `FaultInterval.locate` finds its *onset*, the time between `begin` and `begun` at which it took effect on each node.

For example, a kill of n1 has these events and times:

    1.0 s   `begin`: the injection is requested     `requested_ns`
    1.4 s   the last request that n1 serves         `from_ns`, the earliest possible onset
    1.5 s   n1 is seen to have exited               `confirmed_ns`, the latest possible onset
    3.0 s   `begun`: the injection has succeeded
    8.0 s   `end`: the healing is requested         the earliest possible `release`
    9.0 s   `ended`: the healing has succeeded      `until_ns`, the latest possible `release`

The fault may have been active from 1.4 s to 9.0 s (`overlaps`), and surely was from 1.5 s to 8.0 s (`surely_ns`). A
fault that is never healed is active until the run ends, and one that had no effect is never active.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, TypeVar

from msgspec.structs import replace

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.effects import Effect, Effects, declared_effects, effects_of
from raftstorm.checkers.faults.fault_event import Action, FaultEvent, fault_events
from raftstorm.checkers.faults.outcomes import DEVIATION, Deviation, deviation_of
from raftstorm.checkers.operations.operation import Operation
from raftstorm.checkers.operations.selection import select, sent_between

TOOK_EFFECT: Final = "took_effect_ns"
"""The evidence key of the two times between which an injection or a healing acted, on one node or on all."""
UNDONE: Final = "undone_ns"
"""The evidence key of the two times between which a supervisor started a server that a fault was to keep down."""
FORCED: Final = "forced"
"""The evidence key of every graceful stop. It is true if the server outlasted its grace period, and was killed."""
LAPSED: Final = "lapsed"
"""The evidence key of a healing that found its fault to hold no longer, as after a reload of the firewall."""
PRECISE_NS: Final = 200_000_000
"""A time that is known to within this is printed as one number."""
KILLED: Final = 137
"""The exit code of a process that received SIGKILL."""
HEAL: Final = "heal"
"""The nemesis event that heals all faults at the end of the main phase."""
NEVER_NS: Final = 1 << 62
"""The end of a period that does not end."""
_WHOLE_FAULT: Final = ""
"""Takes the place of a node's name where a time applies to the fault as a whole."""
_NOUNS: Final = {
    Effect.CHANGES_VERSION: "change of version",
    Effect.REPLACES_NODE: "replacement",
    Effect.LOSES_UNSYNCED_DATA: "power failure",
    Effect.STOPS_PROCESS: "restart",
    Effect.RESTARTS_PROCESS: "restart",
    Effect.PAUSES_PROCESS: "pause",
    Effect.CUTS_LINKS: "partition",
}
"""What a sentence calls a fault. The first of these effects that the fault declares determines the noun."""


class Moment(NamedTuple):
    """Something happened at some time from `earliest` to `latest`."""

    earliest: int
    latest: int

    @property
    def is_precise(self) -> bool:
        return self.latest - self.earliest <= PRECISE_NS

    def within(self, earliest: Any, latest: Any) -> Moment:
        """Narrows the moment by further evidence, unless that is malformed or contradicts it."""
        if not (isinstance(earliest, int) and isinstance(latest, int)):
            return self
        narrowed = Moment(max(self.earliest, earliest), min(self.latest, latest))
        return narrowed if narrowed.earliest <= narrowed.latest else self

    def __str__(self) -> str:
        if self.is_precise:
            return f"at {self.latest / 1e9:.1f} s"
        return f"sometime between {self.earliest / 1e9:.1f} s and {self.latest / 1e9:.1f} s"


def evidence_with(event: Event, key: str) -> dict[str, dict[str, Any]]:
    """Returns an event's evidence by node, for the nodes whose evidence has this key."""
    by_node = event.evidence if isinstance(event.evidence, dict) else {}
    return {node: evidence for node, evidence in by_node.items() if isinstance(evidence, dict) and key in evidence}


def _node_evidence(evidence: Any, node: str) -> Mapping[str, Any]:
    on_node = evidence.get(node) if isinstance(evidence, dict) else None
    return on_node if isinstance(on_node, dict) else {}


def _narrow_by_evidence(moment: Moment, result: Event | None, node: str, key: str = TOOK_EFFECT) -> Moment:
    """Narrows a moment by the times that the result of an injection or a healing records."""
    if result is None or not isinstance(result.evidence, dict):
        return moment
    times = _node_evidence(result.evidence, node).get(key) or result.evidence.get(key)
    return moment.within(*times) if isinstance(times, list) and len(times) == 2 else moment


@dataclass
class FaultInterval:
    """One fault. An event is None if it has not happened, or if the history lacks it."""

    id: str
    kind: str
    begin: Event | None = None
    """The request to inject the fault. After a `deviation`, it has the kind, value and effects of what was done."""
    begun: Event | None = None
    """The result of the injection: ok if it had an effect, fail if it had none, and info if that is unknown."""
    end: Event | None = None
    """The latest request to heal the fault."""
    ended: Event | None = None
    """The latest result of healing, which may be a failure."""
    healed: Event | None = None
    """The event that confirmed the healing: `ended`, or else the final heal."""
    recorded: list[Event] = field(default_factory=list)
    """All events of the fault, including those of earlier attempts to heal it."""
    onsets: dict[str, Moment] = field(default_factory=dict)
    """The onset on each target, as found by `locate`. A fault without targets has the one key _WHOLE_FAULT."""

    @property
    def events(self) -> list[Event]:
        return [event for event in (self.begin, self.begun, self.end, self.ended) if event is not None]

    @property
    def healings(self) -> list[Event]:
        """The requests and the results of all attempts to heal the fault."""
        return [each.event for each in fault_events(self.recorded, Action.END)]

    @property
    def deviation(self) -> Deviation | None:
        """How the injection differed from its plan. `kind`, `effects` and `details` describe what it did instead."""
        return deviation_of(self.begun)

    @property
    def effects(self) -> Effects:
        return effects_of(self.events[0]) if self.events else frozenset()

    @property
    def details(self) -> dict[str, Any]:
        """The fault's parameters. Those that the injection reported replace the requested ones."""
        details: dict[str, Any] = {}
        for event in (self.begin, self.begun):
            if event is not None and isinstance(event.value, dict):
                details |= event.value
        details.pop(DEVIATION, None)
        return details

    def names(self, detail: str) -> list[str]:
        """Returns a parameter that lists nodes or links, such as "targets" or "cut"."""
        value = self.details.get(detail)
        return [*map(str, value)] if isinstance(value, list | tuple) else []

    @property
    def effective(self) -> bool:
        """True if the injection was confirmed."""
        return self.begun is not None and self.begun.type is EventType.OK

    @property
    def lifted(self) -> bool:
        """True if the healing was confirmed."""
        return self.healed is not None

    @property
    def uncertain(self) -> bool:
        """True if the injection was interrupted or could not be verified, so that the effect is unknown."""
        return self.begun is None or self.begun.type is EventType.INFO

    @property
    def in_force(self) -> bool:
        """True if the fault took effect or may have, whether or not it has been healed since."""
        return self.effective or self.uncertain

    @property
    def lapse(self) -> str | None:
        """What showed that something else had ended the fault before its healing."""
        evidence = self.ended.evidence if self.ended and self.effective else None
        lapse = evidence.get(LAPSED) if isinstance(evidence, dict) else None
        return lapse if isinstance(lapse, str) else None

    def evidence_on(self, node: str) -> Mapping[str, Any]:
        """Returns what the injection observed on a node."""
        return _node_evidence(self.begun.evidence, node) if self.begun else {}

    # The times of the fault, from its request to its healing.

    @property
    def requested_ns(self) -> int:
        return self.events[0].time if self.events else 0

    @property
    def from_ns(self) -> int:
        """The earliest time at which the fault may have been active."""
        return min((onset.earliest for onset in self.onsets.values()), default=self.requested_ns)

    def onset(self, node: str | None = None) -> Moment:
        """Returns when the fault took effect on a node, or by default on its targets as a whole."""
        if node in self.onsets:
            return self.onsets[node]
        if self.onsets:
            return Moment(self.from_ns, max(onset.latest for onset in self.onsets.values()))
        if self.begun is not None and self.effective:  # `locate` has not run
            return Moment(self.requested_ns, self.begun.time)
        return Moment(self.requested_ns, self.requested_ns)

    @property
    def confirmed_ns(self) -> int | None:
        """When the fault was certainly in effect on all its targets, or None if that remained uncertain."""
        return self.onset().latest if self.effective else None

    @property
    def held_until_ns(self) -> int:
        """When the healing was requested, or after a `lapse`, when the fault was last seen to hold."""
        last = self.begun if self.lapse else self.end
        return NEVER_NS if last is None else last.time

    def to_ns(self, end_ns: int) -> int:
        """Returns when healing was confirmed, or `end_ns` if it never was."""
        return max(end_ns, self.from_ns) if self.healed is None else self.healed.time

    @property
    def until_ns(self) -> int:
        """When healing was confirmed, or NEVER_NS."""
        return self.to_ns(NEVER_NS)

    def release(self, end_ns: int, node: str = _WHOLE_FAULT) -> Moment:
        """Returns when the fault stopped acting on a node, or by default on all. That is `end_ns` if it never did."""
        healed_ns = self.to_ns(end_ns)
        if self.end is None:
            return Moment(healed_ns, healed_ns)
        restarts = evidence_with(self.ended or self.end, UNDONE)
        whole = Moment(self.requested_ns, healed_ns)
        undone = {name: _narrow_by_evidence(whole, self.ended, name, UNDONE) for name in restarts}
        if node in undone:
            return undone[node]
        if undone and node == _WHOLE_FAULT:
            moments = [self.release(end_ns, name) for name in {*undone, *self.names("targets")} if name]
            return Moment(min(moments).earliest, max(each.latest for each in moments))
        if self.lapse:
            return Moment(self.held_until_ns, healed_ns)
        return _narrow_by_evidence(Moment(self.end.time, max(self.end.time, healed_ns)), self.ended, node)

    def surely_ns(self, end_ns: int) -> tuple[int, int]:
        """Returns the start and the end of the period in which the fault was certainly active on all its targets."""
        start_ns = self.onset().latest
        return start_ns, max(start_ns, self.release(end_ns).earliest)

    def overlaps(self, begin_ns: int, end_ns: int) -> bool:
        """Returns True if the fault may have been active at any time in a period."""
        return self.in_force and self.from_ns <= end_ns and self.until_ns >= begin_ns

    @property
    def noun(self) -> str:
        declared = declared_effects(self.events[0]) or ()
        return next((noun for effect, noun in _NOUNS.items() if effect in declared), f"{self.kind} fault")

    @property
    def phrase(self) -> str:
        """Names the fault in a sentence, as in "the power failure at 18.1 s". Only the final restart has no id."""
        return f"the {self.noun} {self.onset()}" if self.id else "the final restart"

    def locate(self, operations: Sequence[Operation] = (), exits: Sequence[Mapping[str, Any]] = ()) -> None:
        """Fills in `onsets`. `operations` are in the order of their invocations, and `exits` are those of run.json."""
        if self.effective:
            for node in self.names("targets") or [_WHOLE_FAULT]:
                self.onsets[node] = self._find_onset(node, operations, exits)

    def _find_onset(self, node: str, operations: Sequence[Operation], exits: Sequence[Mapping[str, Any]]) -> Moment:
        """Starts with the whole duration of the injection, and narrows it by one observation after another."""
        assert self.begun is not None
        onset = _narrow_by_evidence(Moment(self.requested_ns, self.begun.time), self.begun, node)

        # A graceful stop takes effect with its signal, which was sent at least `waited_s` before the injection ended.
        evidence = self.evidence_on(node)
        is_graceful_stop = FORCED in evidence
        if is_graceful_stop:
            waited_s = evidence.get("waited_s")
            return onset.within(0, self.begun.time - round(waited_s * 1e9)) if isinstance(waited_s, float) else onset

        # A kill, a pause or a power failure takes effect when the server exits, and after the last request it served.
        effects = self.effects - {Effect.LOSES_UNSYNCED_DATA}
        if effects and effects <= {Effect.STOPS_PROCESS, Effect.PAUSES_PROCESS}:
            for exited in exits:
                if exited.get("node") == node and exited.get("code") == KILLED:
                    onset = onset.within(exited.get("earliest"), exited.get("time"))
            if onset.earliest != onset.latest:
                onset = onset.within(_last_served_ns(operations, node, onset.earliest, self.held_until_ns), NEVER_NS)
        return onset


def _last_served_ns(operations: Sequence[Operation], node: str, begin_ns: int, end_ns: int) -> int:
    """Returns when the last request was sent that a node served in a period, or 0. It trusts the history's `node`."""
    served = select(
        sent_between(operations, begin_ns, end_ns), lambda op: op.outcome is EventType.OK and op.node == node
    )
    return max((op.invoke.time for op in served if op.done_ns < end_ns), default=0)


F = TypeVar("F", bound=FaultInterval)


def fault_intervals(
    nemesis: Iterable[Event],
    interval: type[F],
    operations: Sequence[Operation] = (),
    exits: Sequence[Mapping[str, Any]] = (),
) -> list[F]:
    """Returns the faults in the order of their requests, as instances of `interval`."""
    faults: dict[str, F] = {}
    for event in nemesis:
        if event.fault is not None:
            _attach(faults.setdefault(event.fault, interval(event.fault, event.f)), event)
        elif event.f == HEAL and event.type is EventType.OK:
            for fault in faults.values():
                if fault.healed is None and fault.in_force:
                    fault.healed = event
    for fault in faults.values():
        fault.locate(operations, exits)
    return list(faults.values())


def _attach(fault: FaultInterval, event: Event) -> None:
    fault.recorded.append(event)
    decoded = FaultEvent.of(event)
    # An event that names no action belongs to the healing if the injection already has its result.
    is_healing = fault.begun is not None if decoded.action is None else decoded.action is Action.END
    is_request = event.type is EventType.INVOKE
    if is_healing and is_request:
        fault.end = event
    elif is_healing:
        fault.ended = event
        if event.type is EventType.OK:
            fault.healed = event
    elif is_request:
        fault.begin = event
    else:
        fault.begun = event
        if DEVIATION in decoded.details and fault.begin is not None:
            fault.kind = type(fault)(fault.id, event.f).kind  # a subclass makes it safe to display
            fault.begin = replace(fault.begin, f=event.f, value=event.value, effects=event.effects)


def injected_faults(
    nemesis: Iterable[Event], operations: Sequence[Operation] = (), exits: Sequence[Mapping[str, Any]] = ()
) -> list[FaultInterval]:
    """Returns the faults whose injection completed with an effect or an unknown result, in the order of completion."""
    faults = fault_intervals(nemesis, FaultInterval, operations, exits)
    injected = [fault for fault in faults if fault.begun and fault.in_force]
    return sorted(injected, key=lambda fault: fault.begun.index if fault.begun else 0)
