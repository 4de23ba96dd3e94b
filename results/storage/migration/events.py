"""Converts the history, the polls and the crash points of a run directory of format 0 or 1.

Verdicts refer to events by their indexes, so no event is added to a history or removed. Only the nemesis's events have
changed, and `History.nemesis` returns their converted form.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.crash_points import LINUX, LINUX_ANY_BYTE, SEMANTICS, read_crash_point
from raftstorm.checkers.faults.outcomes import DEVIATION, Deviation, Done
from raftstorm.checkers.history import History
from raftstorm.results.storage.migration.runs import Writer
from raftstorm.results.storage.untrusted_values import mapping

_RENAMED_EVIDENCE: Final = {"names": "lost_names", "names_kept_by_ext4": "lost_only_under_posix"}
_DONE_BY_ERROR: Final = {
    "did not sync anything that could be torn": Done.POWER,
    "there is no file that could be damaged": Done.KILL,
    "no server process is running": Done.NOTHING,
    "has no child process": Done.NOTHING,
    "has written nothing to its volumes": Done.NOTHING,
}
"""Releases that recorded no deviations left only these sentences to show what they did to a node."""
_MAX_EVIDENCE_DEPTH: Final = 4


def migrate_history(history: History, writer: Writer) -> History:
    if writer.is_current:
        return history
    last_indexes = {event.fault: event.index for event in history.nemesis}
    converted = {}
    for stored in history.nemesis:
        event = replace(stored, evidence=_evidence(stored.evidence))
        if writer.release == (0, 7):
            event = _torn_at_any_byte(event)
        events = _with_deviation(event, is_last=last_indexes[event.fault] == event.index)
        if events != [stored]:
            converted[stored.index] = events
    return dataclasses.replace(history, converted_nemesis=converted) if converted else history


def _evidence(evidence: Any, depth: int = 0) -> Any:
    """The names that a power failure undid were stored as text at first, and those that ext4 keeps were estimated."""
    if not isinstance(evidence, dict) or depth == _MAX_EVIDENCE_DEPTH:
        return evidence
    converted = {key: _evidence(value, depth + 1) for key, value in evidence.items()}
    for old_key, new_key in _RENAMED_EVIDENCE.items():
        if isinstance(evidence.get(old_key), list):
            converted.setdefault(new_key, evidence[old_key])
    return converted


def _torn_at_any_byte(event: Event) -> Event:
    """What release 0.7 called "linux" could end an append at any byte."""
    reports = [event.value, *mapping(event.evidence).values()]
    if isinstance(event.value, dict) and any(mapping(report).get(SEMANTICS) == LINUX for report in reports):
        return replace(event, value=event.value | {SEMANTICS: LINUX_ANY_BYTE})
    return event


def _with_deviation(event: Event, *, is_last: bool) -> list[Event]:
    """Converts a `no-effect` failure whose evidence shows what was done. Such a failure also stood for the healing."""
    deviation = _deviation(event)
    if deviation is None:
        return [event]
    begun = replace(event, **deviation.outcome(event.value, event.effects)._asdict())
    if begun.type is EventType.FAIL:
        return [begun]
    events = [replace(begun, evidence=event.evidence["begin"], error=None)]
    if is_last:  # otherwise undoing it failed, and its healing has events
        end = replace(begun, value={"action": "end", "targets": begun.value["targets"]}, error=None)
        events.append(replace(end, type=EventType.INVOKE, evidence=None))
        events.append(replace(end, type=EventType.OK, evidence=event.evidence.get("undo")))
    return events


def _deviation(event: Event) -> Deviation | None:
    match event.type, event.value, event.evidence:
        case EventType.FAIL, {"targets": [*targets]}, {"begin": dict(by_node)} if DEVIATION not in event.value:
            seen = {node: each for node, each in by_node.items() if node in targets and isinstance(each, dict)}
        case _:
            return None
    errors = [str(each["trouble"]) for each in seen.values() if "trouble" in each]
    done = {node: _done(each) for node, each in seen.items()}
    return Deviation(event.f, "; ".join(errors), done) if errors and Done.UNKNOWN not in done.values() else None


def _done(seen: Mapping[str, Any]) -> Done:
    """Interprets one node's evidence. An upgrade or a restart storm may have ended after it stopped the server."""
    if "trouble" in seen:
        return next((done for text, done in _DONE_BY_ERROR.items() if text in str(seen["trouble"])), Done.UNKNOWN)
    if "forced" in seen:
        return Done.TERMINATE
    is_plain_kill = seen.get("state") == "gone" and seen.keys() <= {"pid", "state", "took_effect_ns"}
    return Done.KILL if is_plain_kill else Done.PLANNED


def migrate_polls(polls: list[dict[str, Any]], writer: Writer) -> list[dict[str, Any]]:
    """Before release 0.14, 0 also stood for a field that a client had left out. Only a node that ever reported another
    value had a position."""
    if writer.is_current or writer.release >= (0, 14):
        return polls
    reporting = {str(poll.get("node")) for poll in polls if poll.get("applied") or "replica" in poll}
    return [poll if str(poll.get("node")) in reporting else poll | {"omitted": ["commit", "applied"]} for poll in polls]


def migrate_crash_points(occurrences: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """Each `point` was stored only as text at first."""
    return [
        each if each.get("record") else each | {"record": msgspec.to_builtins(read_crash_point(each.get("point", "")))}
        for each in occurrences
    ]
