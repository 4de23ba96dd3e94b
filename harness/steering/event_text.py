"""One-line descriptions of nemesis events, for live output."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from raftstorm.checkers.cluster.fault_intervals import FORCED
from raftstorm.checkers.cluster.leadership import of_highest_term
from raftstorm.checkers.cluster.version_changes import VERSIONS
from raftstorm.checkers.events import FINAL_RESTART, LOAD, NOTE, EventType
from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.checkers.faults.fault_event import Action, FaultEvent
from raftstorm.harness.plugins.system import READY
from raftstorm.results.model.fault_intervals import load_text, place_text, size_text
from raftstorm.results.storage.sanitize import printable
from raftstorm.results.storage.untrusted_values import mapping


def describe_event(fault: FaultEvent) -> str:
    """Describes the outcome of a fault, a load change or a note."""
    if fault.kind == NOTE:
        return f"note: {printable(str(fault.details.get('text', '')))}"
    if fault.kind == LOAD:
        return load_text(fault.details.get("per_second"))
    if fault.type is not EventType.OK:
        return printable(_describe_failure(fault))
    describe = _START_TEXT.get(fault.effects, _other) if fault.action is Action.BEGIN else _describe_end
    return printable(describe(fault))


def describe_among(fault: FaultEvent, others: Iterable[FaultEvent]) -> str:
    """Describes a fault's event, given the injections of the other active faults of its kind."""
    text = describe_event(fault)
    hit = set(fault.targets)
    shared = [other for other in others if hit.intersection(other.targets)]
    if fault.type is not EventType.OK or not shared:
        return text
    if fault.action is Action.END:
        text = f"{fault.kind} on {place_text(fault.details)} ended"
    active = [*shared, fault] if fault.action is Action.BEGIN else shared
    if all("offset_s" in each.details and "period_s" not in each.details for each in active):  # jumps add up
        totals = {
            node: sum(each.details["offset_s"] for each in active if node in each.targets) for node in sorted(hit)
        }
        state = ", ".join(f"{node} is now {_offset(round(total, 6))}" for node, total in totals.items())
    else:
        state = "still active: " + ", ".join(
            f"{other.fault} {place_text(other.details)} {size_text(other.details)}".strip() for other in shared
        )
    return printable(f"{text}; {state}")


def _offset(seconds: float) -> str:
    return f"{abs(seconds):g} s {'ahead' if seconds > 0 else 'behind'}" if seconds else "in sync"


def _describe_failure(fault: FaultEvent) -> str:
    name = f"{fault.kind} {_nodes(fault)}".strip()
    kind, _, why = (fault.event.error or "").partition(": ")
    messages: Final = {
        "no-target": f"{name} has no target: {why}",
        "no-effect": f"{name} had no effect: {why}",
        "not-lifted": f"{name} is still active: {why}",
        "not-healed": f"healing is incomplete: {why}",
        "unverified": f"{name} could not be verified, and is undone: {why}",
        "control": f"{name} could not be verified: {why}",
    }
    return messages.get(kind, f"{name}: {fault.event.error}")


def _nodes(fault: FaultEvent) -> str:
    return " ".join(fault.targets)


def _evidence(fault: FaultEvent) -> Mapping[str, Any]:
    return mapping(fault.event.evidence)


def _describe_end(fault: FaultEvent) -> str:
    if fault.action is Action.HEAL_ALL:
        return "all faults healed"
    if fault.kind == FINAL_RESTART:
        return "all nodes restarted"
    if Effect.CHANGES_VERSION in fault.effects and isinstance(fault.event.evidence, Mapping):
        versions = _evidence(fault).get(VERSIONS, {})
        return ", ".join(f"{node} runs {versions.get(node)}" for node in fault.targets)
    verb = _END_TEXT.get(fault.effects)
    return f"{_nodes(fault)} {verb}" if verb else f"{fault.kind} on {_nodes(fault)} ended"


def _killed(fault: FaultEvent) -> str:
    if stops := [seen for seen in _evidence(fault).values() if isinstance(seen, Mapping) and FORCED in seen]:
        forced = ", but only by SIGKILL after the grace period" if any(seen[FORCED] for seen in stops) else ""
        return f"{_nodes(fault)} stopped{forced}"
    pids = [str(seen["pid"]) for seen in _evidence(fault).values() if isinstance(seen, Mapping) and "pid" in seen]
    process = f", pid {pids[0]}" if len(pids) == 1 else ""
    return f"{_nodes(fault)} killed{process}"


def _cut(fault: FaultEvent) -> str:
    cut: Sequence[str] = fault.details.get("cut", ())
    groups = [" ".join(group) for group in fault.details.get("groups", ())]
    if len(groups) > 1 and not fault.variant.startswith("one-way"):
        separator = " and " if len(cut) == 2 else " | "  # two links are both directions between two nodes
        return f"{separator.join(groups)} partitioned"
    return f"cut: {', '.join(cut)}" if cut else _other(fault)


def _clock(fault: FaultEvent) -> str:
    if not fault.details.keys() & {"step_s", "offset_s"}:
        return _other(fault)
    whose = f"the clock{'s' if len(fault.targets) > 1 else ''} of {_nodes(fault)}"
    if "step_s" in fault.details:
        return f"{whose} {'runs fast' if fault.details['step_s'] > 0 else 'runs slow'}"
    return f"{whose}: {_offset(fault.details['offset_s'])}" + (", strobing" if "period_s" in fault.details else "")


def _packets(fault: FaultEvent) -> str:
    if "links" not in fault.details:
        return _other(fault)
    return f"{place_text(fault.details)}: {size_text(fault.details)}"


def _other(fault: FaultEvent) -> str:
    return f"{fault.kind} on {_nodes(fault)}" + (f": {size}" if (size := size_text(fault.details)) else "")


_CRASH: Final = frozenset({Effect.STOPS_PROCESS})
_POWER_LOSS: Final = _CRASH | {Effect.LOSES_UNSYNCED_DATA}
_START_TEXT: Final[Mapping[Effects, Callable[[FaultEvent], str]]] = {
    _CRASH: _killed,
    _CRASH | {Effect.CHANGES_VERSION}: lambda fault: f"{_killed(fault)} to {fault.kind}",
    frozenset({Effect.PAUSES_PROCESS}): lambda fault: f"{_nodes(fault)} paused",
    frozenset({Effect.CUTS_LINKS}): _cut,
    frozenset({Effect.SKEWS_CLOCK}): _clock,
    frozenset({Effect.IMPAIRS_LINKS}): _packets,
    _POWER_LOSS: lambda fault: f"{_nodes(fault)} lost power",
}
_END_TEXT: Final = {
    _CRASH: "restarted",
    frozenset({Effect.PAUSES_PROCESS}): "resumed",
    _POWER_LOSS: "powered on",
    frozenset({Effect.CUTS_LINKS}): "reconnected",
    frozenset({Effect.SKEWS_CLOCK}): "clock restored",
}


def leader_text(node: str, term: int | None, group: str | None = None) -> str:
    """Says that a node leads. The term is left out if it is 0, which is what systems without terms report."""
    if group is not None:
        return printable(f"{node} leads group {group}") + (f" in term {term}" if term else "")
    return f"{node} leads term {term}" if term else f"{node} leads"


def leadership_text(status: Mapping[str, Any]) -> str:
    """Says who leads, according to a `status` object of the control protocol."""
    nodes = status["nodes"]
    if status.get("leaderless"):
        return f"{sum(node.get('role') == READY for node in nodes)} of {len(nodes)} nodes ready"
    if groups := status.get("groups"):
        contested = [group_text(name, group) for name, group in groups.items() if len(group["leaders"]) > 1]
        led = sum(bool(group["leaders"]) for group in groups.values())
        return ", ".join([f"{led} of {len(groups)} groups have a leader", *contested[:1]])
    terms = {node["name"]: node.get("term") or 0 for node in nodes if node.get("role") == "leader"}
    leaders = status.get("leaders") or of_highest_term(terms)
    if len(leaders) > 1:
        return f"{len(leaders)} nodes lead: {', '.join(leaders)}"
    return leader_text(leaders[0], terms.get(leaders[0])) if leaders else "no leader"


def group_text(name: str, group: Mapping[str, Any]) -> str:
    """Says who leads one of the `groups` of a `status` object."""
    leaders = group["leaders"]
    verb = "lead" if len(leaders) > 1 else "leads"
    return printable(f"{' and '.join(leaders) or 'no node'} {verb} group {name}")
