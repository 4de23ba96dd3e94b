"""One-line descriptions of nemesis events, for live output."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from raftstorm.checkers.cluster.fault_intervals import FORCED
from raftstorm.checkers.cluster.leadership import of_highest_term
from raftstorm.checkers.cluster.version_changes import VERSIONS
from raftstorm.checkers.events import FINAL_RESTART, LOAD, NOTE, Event, EventType
from raftstorm.checkers.faults.effects import Effect, Effects, effects_of
from raftstorm.harness.plugins.system import READY
from raftstorm.results.model.fault_intervals import load_text, place_text, size_text
from raftstorm.results.storage.sanitize import printable


def describe_event(event: Event) -> str:
    """Describes the outcome of a fault, a load change or a note."""
    value = event.value if isinstance(event.value, Mapping) else {}
    if event.f == NOTE:
        return f"note: {printable(str(value.get('text', '')))}"
    if event.f == LOAD:
        return load_text(value.get("per_second"))
    if event.type is not EventType.OK:
        return printable(_describe_failure(event, value))
    describe = _describe_start if value.get("action") == "begin" else _describe_end
    return printable(describe(event, value))


def describe_among(event: Event, others: Mapping[str, Mapping[str, Any]]) -> str:
    """Describes a fault's event, given the details of the other active faults with the same effects, by id."""
    value, text = event.value, describe_event(event)
    hit = set(value.get("targets", ()))
    shared = {fault: other for fault, other in others.items() if hit & set(other.get("targets", ()))}
    if event.type is not EventType.OK or not shared:
        return text
    if value["action"] == "end":
        text = f"{event.f} on {place_text(value)} ended"
    everyone = [*shared.values(), value] if value["action"] == "begin" else [*shared.values()]
    if all("offset_s" in each and "period_s" not in each for each in everyone):  # jumps add up
        totals = {node: sum(each["offset_s"] for each in everyone if node in each["targets"]) for node in sorted(hit)}
        state = ", ".join(f"{node} is now {_offset(round(total, 6))}" for node, total in totals.items())
    else:
        state = "still active: " + ", ".join(
            f"{fault} {place_text(other)} {size_text(other)}".strip() for fault, other in shared.items()
        )
    return printable(f"{text}; {state}")


def _offset(seconds: float) -> str:
    return f"{abs(seconds):g} s {'ahead' if seconds > 0 else 'behind'}" if seconds else "in sync"


def _describe_failure(event: Event, value: Mapping[str, Any]) -> str:
    name = f"{event.f} {nodes(value)}".strip()
    kind, _, why = (event.error or "").partition(": ")
    messages: Final = {
        "no-target": f"{name} has no target: {why}",
        "no-effect": f"{name} had no effect: {why}",
        "not-lifted": f"{name} is still active: {why}",
        "not-healed": f"healing is incomplete: {why}",
        "unverified": f"{name} could not be verified, and is undone: {why}",
        "control": f"{name} could not be verified: {why}",
    }
    return messages.get(kind, f"{name}: {event.error}")


def nodes(value: Mapping[str, Any]) -> str:
    """Lists a fault's targets, such as "n1 n3"."""
    return " ".join(map(str, value.get("targets", ())))


def _describe_start(event: Event, value: Mapping[str, Any]) -> str:
    describe = _START_TEXT.get(effects_of(event), _other)
    return describe(event.f, value, event.evidence if isinstance(event.evidence, Mapping) else {})


def _describe_end(event: Event, value: Mapping[str, Any]) -> str:
    if event.f == "heal":
        return "all faults healed"
    if event.f == FINAL_RESTART:
        return "all nodes restarted"
    if Effect.CHANGES_VERSION in effects_of(event) and isinstance(event.evidence, Mapping):
        versions = event.evidence.get(VERSIONS, {})
        return ", ".join(f"{node} runs {versions.get(node)}" for node in value.get("targets", ()))
    verb = _END_TEXT.get(effects_of(event))
    return f"{nodes(value)} {verb}" if verb else f"{event.f} on {nodes(value)} ended"


def _killed(kind: str, value: Mapping[str, Any], evidence: Mapping[str, Any]) -> str:
    if stops := [seen for seen in evidence.values() if isinstance(seen, Mapping) and FORCED in seen]:
        forced = ", but only by SIGKILL after the grace period" if any(seen[FORCED] for seen in stops) else ""
        return f"{nodes(value)} stopped{forced}"
    pids = [str(seen["pid"]) for seen in evidence.values() if isinstance(seen, Mapping) and "pid" in seen]
    process = f", pid {pids[0]}" if len(pids) == 1 else ""
    return f"{nodes(value)} killed{process}"


def _cut(kind: str, value: Mapping[str, Any], evidence: Mapping[str, Any]) -> str:
    cut: Sequence[str] = value.get("cut", ())
    groups = [" ".join(group) for group in value.get("groups", ())]
    if len(groups) > 1 and not str(value.get("variant")).startswith("one-way"):
        separator = " and " if len(cut) == 2 else " | "  # two links are both directions between two nodes
        return f"{separator.join(groups)} partitioned"
    return f"cut: {', '.join(cut)}" if cut else _other(kind, value, evidence)


def _clock(kind: str, value: Mapping[str, Any], evidence: Mapping[str, Any]) -> str:
    if not value.keys() & {"step_s", "offset_s"}:
        return _other(kind, value, evidence)
    whose = f"the clock{'s' if len(value.get('targets', ())) > 1 else ''} of {nodes(value)}"
    if "step_s" in value:
        return f"{whose} {'runs fast' if value['step_s'] > 0 else 'runs slow'}"
    return f"{whose}: {_offset(value['offset_s'])}" + (", strobing" if "period_s" in value else "")


def _packets(kind: str, value: Mapping[str, Any], evidence: Mapping[str, Any]) -> str:
    if "links" not in value:
        return _other(kind, value, evidence)
    return f"{place_text(value)}: {size_text(value)}"


def _other(kind: str, value: Mapping[str, Any], evidence: Mapping[str, Any]) -> str:
    return f"{kind} on {nodes(value)}" + (f": {size}" if (size := size_text(value)) else "")


_CRASH: Final = frozenset({Effect.STOPS_PROCESS})
_POWER_LOSS: Final = _CRASH | {Effect.LOSES_UNSYNCED_DATA}
_START_TEXT: Final[Mapping[Effects, Callable[[str, Mapping[str, Any], Mapping[str, Any]], str]]] = {
    _CRASH: _killed,
    _CRASH | {Effect.CHANGES_VERSION}: lambda kind, value, evidence: f"{_killed(kind, value, evidence)} to {kind}",
    frozenset({Effect.PAUSES_PROCESS}): lambda kind, value, evidence: f"{nodes(value)} paused",
    frozenset({Effect.CUTS_LINKS}): _cut,
    frozenset({Effect.SKEWS_CLOCK}): _clock,
    frozenset({Effect.IMPAIRS_LINKS}): _packets,
    _POWER_LOSS: lambda kind, value, evidence: f"{nodes(value)} lost power",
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
