"""The records of failures that searches, nights and reproducers stored in earlier releases.

Each function converts one record. They repeat a few rules of results/analysis/,
as those were when the records were written, so that a later change of a rule does not change what old records mean.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any, Final

import msgspec

from raftstorm.results.storage.migration.options import rename_options
from raftstorm.results.storage.migration.promise_names import violated_promise
from raftstorm.results.storage.untrusted_values import listing, mapping, whole

Record = dict[str, Any]

NO_FAULT: Final = "no fault"
_NETWORK_OR_PROCESS: Final = "network or process fault"
_HARSH_CLASSES: Final = ("disk fault", "power failure")
_CLASSES: Final = (*_HARSH_CLASSES, NO_FAULT, "maintenance operation", _NETWORK_OR_PROCESS)
_GENERAL_TERMS: Final = frozenset({*_CLASSES, "failover", "restart", "fault"}) - {NO_FAULT}
_CRASH: Final = "nodes-keep-running"
_CONDITIONS: Final = ("unknown", "withdrawn", "skipped_restart", "cut_power", "overtaken", "works_at_end", "read_mode")


def convert_members(record: Record, **converters: Callable[[Record], Record]) -> Record:
    """Converts the named members that are objects, or lists with objects. Anything else is left to the decoder."""

    def convert(value: Any, converter: Callable[[Record], Record]) -> Any:
        if isinstance(value, list):
            return [convert(item, converter) for item in value]
        return converter(value) if isinstance(value, dict) else value

    return record | {name: convert(record[name], converter) for name, converter in converters.items() if name in record}


def convert_signature(failure: Record) -> Record:
    """0.7 stored a term such as "failover" as a trigger, in place of its class."""
    if failure.get("trigger", "") in ("", "unknown trigger", *_CLASSES):
        return failure
    return failure | {"trigger": _NETWORK_OR_PROCESS}


def convert_observed(observed: Record) -> Record:
    return convert_members(observed, failure=convert_signature)


def convert_needs(needs: Record) -> Record:
    """0.10 did not record which promise a failure had violated. Its kind of anomaly leaves one or two."""
    needs = {name: value for name, value in needs.items() if name != "is_split"}
    if needs.get("promises"):
        return needs
    failure = mapping(mapping(needs.get("sighting")).get("failure"))
    checker = str(failure.get("workload") or failure.get("checker"))
    kind = str(failure.get("kind"))
    about_one_node = {"away" if kind == "no-recovery" else "node": ""}
    possible = [violated_promise(checker, kind, details) for details in ({}, about_one_node)]
    return needs | {"possible_promises": list(dict.fromkeys(possible))}


def convert_short_schedule(schedule: Record) -> Record:
    """Before 0.13, a schedule had no `needs`, and at first no `sighting` either."""
    schedule = convert_members(
        schedule,
        failure=convert_signature,
        specific=convert_signature,
        symptoms=convert_signature,
        options=rename_options,
    )
    promises = schedule.pop("promises", [])
    sighting = schedule.get("sighting") or _sighting_of(schedule)
    needs = mapping(schedule.get("needs")) or {"sighting": sighting, "faults": {}, "promises": promises}
    return schedule | {"sighting": sighting, "needs": convert_needs(needs)}


def _sighting_of(schedule: Record) -> Record:
    failure = mapping(schedule.get("specific") or schedule.get("failure"))
    circumstances = set(map(str, listing(schedule.get("circumstances"))))
    if not circumstances:
        return {"failure": failure | {"trigger": mapping(schedule.get("failure")).get("trigger", "")}}
    return {"failure": failure | {"trigger": _harshest_class(circumstances)}, "classes": classes_of(circumstances)}


def _harshest_class(circumstances: Collection[str]) -> str:
    return next((each for each in _CLASSES if each in circumstances), _NETWORK_OR_PROCESS)


def classes_of(circumstances: Collection[str]) -> list[str]:
    """Returns the classes of the faults that are related to an anomaly with these circumstances."""
    if not circumstances:
        return []
    named = set(circumstances)
    trigger = _harshest_class(named)
    kinds = named - _GENERAL_TERMS
    has_other_kinds = len(kinds) > 1 and kinds != {"power", "final-restart"}
    may_be_mild = has_other_kinds if trigger in _HARSH_CLASSES else trigger != NO_FAULT
    if may_be_mild:
        named.add(_NETWORK_OR_PROCESS)
    return [each for each in _CLASSES if each in named]


def regroup(symptoms: Any) -> Any:
    """Gives the symptoms of one bug in a run the same `group`.

    0.1 stored no groups, so there each signature is a bug. Before 0.3, the stalls and failed final checks that follow
    a crash or another stall were bugs of their own."""
    if not isinstance(symptoms, list) or not all(isinstance(each, dict) for each in symptoms):
        return symptoms
    numbers: dict[str, int] = {}
    primaries: dict[int, Record] = {}
    numbered = []
    for symptom in symptoms:
        signature = mapping(symptom.get("failure"))
        number = whole(symptom.get("group")) or numbers.setdefault(_identity(signature), len(numbers) + 1)
        primaries.setdefault(number, signature)
        numbered.append(symptom | {"group": number})
    causes = _consequences(primaries)
    consequences = [each | {"group": causes[each["group"]]} for each in numbered if each["group"] in causes]
    return [each for each in numbered if each["group"] not in causes] + consequences


def _identity(failure: Record) -> str:
    name = failure.get("rule") or (failure.get("workload"), failure.get("kind"))
    return repr((name, failure.get("site"), failure.get("pattern")))


def _consequences(primaries: dict[int, Record]) -> dict[int, int]:
    """Maps the number of each group that is a consequence to that of the first crash, or else of the first stall."""
    stalls = [number for number, failure in primaries.items() if _is_stall(failure)]
    crashes = [number for number, failure in primaries.items() if failure.get("rule") == _CRASH]
    if not crashes and not stalls:
        return {}
    cause = (crashes or stalls)[0]
    consequences = {}
    for number, failure in primaries.items():
        may_follow = number in stalls or failure.get("kind") == "quiescence"
        if may_follow and number != cause and failure.get("pattern") == primaries[cause].get("pattern"):
            consequences[number] = cause
    return consequences


def _is_stall(failure: Record) -> bool:
    return failure.get("checker") == "simulation" and failure.get("kind") == "liveness"


def convert_witness(witness: Record) -> Record:
    """Returns the members of a finished run that 0.16 kept in a record of its own, or at the top of an attempt."""
    return {
        "fault_counts": witness.get("faults", {}),
        "promises": witness.get("checked") or {},
        "scenarios": witness.get("scenarios", []),
        "form_coverage": {"tested": witness.get("forms", [])},
        "witness": {name: witness[name] for name in _CONDITIONS if name in witness},
    }


def convert_labels(record: Record) -> Record:
    """0.17 reworded one of the labels by which a search avoids episodes. They occur at several depths."""
    converted: Record = msgspec.json.decode(
        msgspec.json.encode(record).replace(b'"any strike when', b'"any action when')
    )
    return converted
