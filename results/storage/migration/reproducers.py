"""The formats of a reproducer, whose table `reproduces` is also in the run.json of a shrunk run.

A digest cannot be converted. So this module also keeps the input of two digests in the form that it first had.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Any, Final

from raftstorm.results.storage.migration.chain import apply_steps
from raftstorm.results.storage.migration.failures import Record, convert_needs
from raftstorm.results.storage.migration.options import RENAMED_OPTIONS
from raftstorm.results.storage.untrusted_values import listing, mapping

_TABLE: Final = "reproduces"
SPLIT_SCENARIOS: Final[Mapping[str, tuple[str, Collection[str]]]] = {
    "crash-after-acknowledgement": ("crash-after-commit", ()),
    "crash-around-truncation": ("crash-during-truncation", ("power", "packets")),
    "crash-around-snapshot": ("crash-during-snapshot", ("power", "packets")),
    "newer-term-during-sync": ("deposed-during-sync", ("disk",)),
}
"""0.15 made a part of these scenarios one of its own. 0.14 played that part if the run had these kinds of fault."""

_STEPS: Final = (convert_needs,)
FORMAT: Final = len(_STEPS)


def migrate_baseline(table: Record) -> Record:
    """Converts the table `reproduces` alone."""
    return apply_steps(_STEPS, table, table.get("format")) | {"format": FORMAT}


def migrate_reproducer(content: Record, text: str, read_run_beside: Callable[[], Record]) -> Record:
    """Spells out what the release of a reproducer implied. Any other experiment file is returned as it is.

    `read_run_beside` returns the run.json in the same directory, or an empty object."""
    table = content.get(_TABLE)
    if not isinstance(table, dict) or "format" in table:
        return content
    content = _with_final_kill(content)
    if table.get("scenarios") and not table.get("is_split"):
        content = _with_split_scenarios(content)
    if "written by raftstorm 0.10." in text:
        content = _with_failover(content, read_run_beside())
    if "build" not in table:
        content = _with_build(content, read_run_beside())
    return content


def _with_final_kill(content: Record) -> Record:
    """Up to 0.15, the final restart of a run without faults was a kill."""
    is_only_fault = content.get("final-restart") and _names(content.get("nemesis")) == ["none"]
    return {"final-power-loss": False, **content} if is_only_fault else content


def _with_split_scenarios(content: Record) -> Record:
    """The test stays the same, but its digest would differ, so that becomes unknown."""
    kinds = _names(content["nemesis"]) if "nemesis" in content else None
    played = _names(content.get("scenario"))
    parts = _split_parts(played, kinds)
    if not parts:
        return content
    table = dict(content[_TABLE])
    required = _names(table["scenarios"])
    table["scenarios"] = [*required, *_split_parts(required, kinds)]
    table["fingerprint"] = mapping(table.get("fingerprint")) | {"test": ""}
    return content | {"scenario": [*played, *parts], _TABLE: table}


def _split_parts(scenarios: Collection[str], kinds: Collection[str] | None) -> list[str]:
    """Returns the further scenarios that 0.14 played as parts of these. Without `kinds`, it had all faults."""
    return [
        part
        for whole, (part, needs) in SPLIT_SCENARIOS.items()
        if whole in scenarios and part not in scenarios and (kinds is None or set(needs) <= set(kinds))
    ]


def _with_failover(content: Record, run: Record) -> Record:
    """0.10 required a failover once it had seen one. Only the reproducer's run tells if that was its failure."""
    failure = mapping(mapping(content[_TABLE].get("sighting")).get("failure"))
    was_other_outage = bool(run) and "failover-timeout" not in mapping(run.get("options"))
    if failure.get("kind") != "no-recovery" or was_other_outage:
        return content
    return {"failover-timeout": 0, **content}


def _with_build(content: Record, run: Record) -> Record:
    """0.10 recorded the images of the failing build only in the reproducer's run."""
    table = content[_TABLE]
    stored = mapping(run.get(_TABLE))
    if not stored or any(stored.get(name) != table.get(name) for name in ("sighting", "fingerprint")):
        return content
    return content | {_TABLE: table | {"build": run}}


def _names(value: Any) -> list[str]:
    names = value.split(",") if isinstance(value, str) else listing(value)
    return [str(name).strip() for name in names]


def options_to_digest(options: Mapping[str, Any]) -> Record:
    """Returns the options of a test as a fingerprint has always hashed them.

    They have their first names. A value that a release implied without storing it is left out."""
    first_names = {new: old for old, new in RENAMED_OPTIONS.items()}
    implied = {name for name in ("failover-timeout", "final-power-loss") if not options.get(name)}
    return {first_names.get(name, name): value for name, value in options.items() if name not in implied}


def baseline_to_digest(baseline: Mapping[str, Any]) -> Record:
    """Returns the fields that a baseline had in 0.10. Their digest names the file of its remembered replays."""
    fields = {name: baseline[name] for name in ("sighting", "fingerprint", "faults", "rate", "best_of")}
    sighting = {name: value for name, value in baseline["sighting"].items() if name != "text"}
    failure = {name: value for name, value in sighting["failure"].items() if name not in ("forms", "lost")}
    return fields | {"sighting": sighting | {"failure": failure}}
