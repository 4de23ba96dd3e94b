"""Checks that the requested faults took effect.

A fault counts only with evidence from its target, recorded on the nemesis events: `ok` if it took effect, `fail` if it
did not, `info` if that is unknown. If a requested kind never took effect, the verdict is unknown.

A fault on links must also have met traffic other than the harness's probes. That is known only once it is healed, so
such a fault can be `ok` in the history and still not count. If a history has no traffic counts, as in the simulator,
`ok` is enough.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.fault_intervals import HEAL, evidence_with, injected_faults
from raftstorm.checkers.cluster.responses import is_write
from raftstorm.checkers.cluster.version_changes import NOT_LAUNCHED, not_launched
from raftstorm.checkers.events import FINAL_RESTART, Event, EventType
from raftstorm.checkers.faults.effects import CHILD
from raftstorm.checkers.faults.fault_event import Action, FaultEvent, fault_events
from raftstorm.checkers.faults.outcomes import NO_EFFECT as NO_EFFECT
from raftstorm.checkers.faults.outcomes import OBSTACLE, Done, Obstacle, deviation_of, was_unseen
from raftstorm.checkers.history import History
from raftstorm.checkers.operations.selection import select, sent_between
from raftstorm.checkers.verdict import Result, Verdict

BYPASS: Final = "bypass"
"""The evidence key that lists node-to-node traffic which a partition did not block."""
AFFECTED: Final = "affected"
"""The evidence key that counts, by link, the traffic other than probes that a fault has met so far."""
NO_TRAFFIC: Final = "no-traffic: the nodes sent nothing over the affected links"
NOT_FIRED: Final = f"{NO_EFFECT}: the trigger ended before its event occurred on an available node"
OPTIONAL: Final = "optional"
"""The field of a begin event that is true if the run does not depend on this fault taking effect."""


@dataclass(frozen=True)
class FaultCoverage:
    name: str = "faults"
    judges = ()

    def check(self, recording: Recording, budget: Budget) -> Result:
        nemesis = recording.history.nemesis
        table = coverage(nemesis, recording.requested_faults)
        # The table also lists manual and triggered faults, which need not take effect.
        required_kinds = set(recording.requested_faults) - _optional_kinds(nemesis)
        ineffective = [row for row in table if row["kind"] in required_kinds and row["effective"] == 0]
        reasons = _explain_ineffective(ineffective, recording.history)
        bypass = _describe_bypass(nemesis)
        if bypass and not any(bypass in reason for reason in reasons):
            reasons.append(f"traffic bypassed a partition: {bypass}")

        details: dict[str, Any] = {"faults": table}
        if ineffective and not bypass:
            details["missing"] = [row["kind"] for row in ineffective]
        impossible = impossible_faults(nemesis)
        if unsupported := {each.kind for each in impossible if each.obstacle is Obstacle.UNSUPPORTED}:
            details[Obstacle.UNSUPPORTED.value] = sorted(unsupported)
        warnings = [*_describe_lapses(nemesis), *_describe_impossible(impossible)]
        if unfired := [event for event in nemesis if event.error == NOT_FIRED]:
            warnings.append(_describe_unfired_triggers(unfired))
        if warnings:
            details["warnings"] = warnings
        return Result(
            checker=self.name,
            verdict=Verdict.UNKNOWN if reasons else Verdict.VALID,
            reason="; ".join(reasons) or None,
            operations=sum(row["asked"] for row in table),
            details=details,
        )


class Impossible(NamedTuple):
    """A kind of fault cannot work on a `target`, which is a node or a link such as "worker->db"."""

    kind: str
    target: str
    obstacle: Obstacle


def impossible_faults(nemesis: Sequence[Event]) -> list[Impossible]:
    """Returns what met an obstacle in a run, once each, unless it worked there at another time."""
    found: set[Impossible] = set()
    for deviation in filter(None, map(deviation_of, nemesis)):
        found.update(Impossible(deviation.planned, *each) for each in deviation.obstacles.items())
    for event in nemesis:
        if event.f == FINAL_RESTART:
            found.update(
                Impossible(Done.POWER.value, node, Obstacle.NOTHING_WRITTEN) for node in evidence_with(event, OBSTACLE)
            )
    for fault in injected_faults(nemesis):
        obstacles = [Obstacle.NO_CHILD] if fault.details.get(CHILD) else set(Obstacle) - {Obstacle.NO_CHILD}
        if fault.effective:
            targets = fault.names("links") or fault.names("targets")
            found -= {Impossible(fault.kind, target, obstacle) for target in targets for obstacle in obstacles}
    return sorted(found)


def _describe_impossible(impossible: Sequence[Impossible]) -> list[str]:
    targets: dict[tuple[str, Obstacle], list[str]] = {}
    for each in impossible:
        targets.setdefault((each.kind, each.obstacle), []).append(each.target)
    return [f"A {kind} fault was not possible on {', '.join(on)}: {why.text}." for (kind, why), on in targets.items()]


def _describe_lapses(nemesis: Sequence[Event]) -> Iterator[str]:
    for fault in injected_faults(nemesis):
        if fault.lapse and fault.end:
            yield (
                f"The {fault.noun} was to last until {fault.end.time / 1e9:.1f} s, but had ended early: "
                f"{fault.lapse}. It was last seen to hold at {fault.held_until_ns / 1e9:.1f} s."
            )
        elif fault.begun and FaultEvent.of(fault.begun).action is Action.SUSTAIN:
            yield f"It is unknown how long {fault.phrase} lasted ({fault.begun.error})."


def _optional_kinds(nemesis: Sequence[Event]) -> set[str]:
    """Returns the kinds of which every fault was optional."""
    begins = fault_events(nemesis, Action.BEGIN)
    required = {begin.kind for begin in begins if begin.details.get(OPTIONAL) is not True}
    return {begin.kind for begin in begins} - required


def _describe_unfired_triggers(unfired: Sequence[Event]) -> str:
    awaited = list(dict.fromkeys(repr(trigger.value["steps"][0]["on"]) for trigger in unfired))
    listing = ", ".join(awaited[:3])
    if len(awaited) > 3:
        listing += f" and {len(awaited) - 3} more"
    subject = "A trigger" if len(unfired) == 1 else f"{len(unfired)} triggers"
    return f"{subject} did not fire, waiting for {listing}."


def _explain_ineffective(rows: Sequence[Mapping[str, Any]], history: History) -> list[str]:
    """Says why these kinds of fault never took effect. The rows are those of `coverage`."""
    reasons, idle_kinds = [], []
    for row in rows:
        if row["reason"] == NO_TRAFFIC:
            idle_kinds.append(row["kind"])
        elif row["asked"]:
            reason = row["reason"] or "the injection did not finish"
            reasons.append(f"no {row['kind']} took effect out of {row['asked']} requested ({reason})")
        else:
            reasons.append(f"no {row['kind']} was started: {_why_not_started(history)}")
    if idle_kinds:
        reasons.append(
            f"no {' or '.join(idle_kinds)} fault affected any traffic between the nodes: target nodes and links that "
            f"carry the system's messages, not stateless proxies, or run without {' and '.join(idle_kinds)}"
        )
    return reasons


def _why_not_started(history: History) -> str:
    """Explains why a kind of fault never started. A schedule may have waited for writes during a long outage."""
    from raftstorm.checkers.liveness.outages import longest_gap  # numpy is slow to import

    faults = injected_faults(history.nemesis)
    if not faults:
        return "the run was too short"
    end_ns = next((event.time for event in history.nemesis if event.f == HEAL), history.events[-1].time)
    gap = longest_gap(select(sent_between(history.operations, 0, end_ns + 1), is_write), of_writes=True)
    outage_ns = min(gap.end, end_ns) - max(gap.begin, faults[0].from_ns)
    if outage_ns > end_ns / 3:
        return f"after earlier faults, no write succeeded for {outage_ns / 1e9:.1f} s of {end_ns / 1e9:.0f} s"
    return "the run ended first, during other faults or the wait for recovery from them"


def _describe_bypass(nemesis: Sequence[Event]) -> str | None:
    """Describes the first time that traffic bypassed a partition, which casts doubt on every partition of the run."""
    for event in nemesis:
        if isinstance(event.evidence, dict):
            for details in (event.evidence, event.evidence.get("begin")):
                bypasses = details.get(BYPASS) if isinstance(details, dict) else None
                if bypasses and isinstance(bypasses, list):
                    return str(bypasses[0])
    return None


def coverage(nemesis: Sequence[Event], requested_kinds: Sequence[str]) -> list[dict[str, Any]]:
    """Counts the requested, effective and healed faults of each kind, with the latest reason for a failure."""
    kinds = dict.fromkeys([*requested_kinds, *(event.f for event in nemesis if event.fault is not None)])
    rows: dict[str, dict[str, Any]] = {
        kind: {"kind": kind, "asked": 0, "effective": 0, "lifted": 0, "reason": None} for kind in kinds
    }
    for event in nemesis:
        if event.fault is not None:
            _count(rows[event.f], event)
            if (deviation := deviation_of(event)) and deviation.planned in rows:
                rows[deviation.planned]["reason"] = event.error or deviation.reason
                rows[event.f]["asked"] += event.f != deviation.planned
    # Some faults were confirmed at their injection, and only later turned out to have had no effect.
    for event in idle_faults(nemesis):
        rows[event.f]["effective"] -= 1
        rows[event.f]["reason"] = NO_TRAFFIC
    for event in not_launched(nemesis):  # changes of version that never started the new version
        rows[event.f]["effective"] = max(0, rows[event.f]["effective"] - 1)
        rows[event.f]["reason"] = f"{NO_EFFECT}: {event.evidence[NOT_LAUNCHED]}"
    for event in filter(was_unseen, nemesis):
        rows[event.f]["effective"] = max(0, rows[event.f]["effective"] - 1)
        rows[event.f]["reason"] = f"{NO_EFFECT}: the paused server was not seen to run with the wrong clock"
    return list(rows.values())


def affected_traffic(evidence: Any) -> int | None:
    """Returns how much of the system's traffic a fault has met, or None if the evidence does not count it."""
    counts = evidence.get(AFFECTED) if isinstance(evidence, dict) else None
    return sum(count for count in counts.values() if isinstance(count, int)) if isinstance(counts, dict) else None


def idle_faults(nemesis: Sequence[Event]) -> list[Event]:
    """Finds the faults that never met any traffic, and returns the events that confirmed their injection."""
    busy = {event.fault for event in nemesis if affected_traffic(event.evidence)}
    confirmed = [each.event for each in fault_events(nemesis) if each.confirms_injection]
    return [event for event in confirmed if affected_traffic(event.evidence) == 0 and event.fault not in busy]


def _count(row: dict[str, Any], event: Event) -> None:
    if FaultEvent.of(event).action is Action.END:
        if event.type is EventType.OK:
            row["lifted"] += 1
    elif event.type is EventType.INVOKE:
        row["asked"] += 1
    elif event.type is EventType.OK:
        row["effective"] += 1
    else:
        row["reason"] = event.error
