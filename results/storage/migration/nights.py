"""The formats of a nightly result.

A resumed night appends to the journals of the release that began it, so since format 2 each line has its own number.
"""

from __future__ import annotations

import re
from typing import Final

from raftstorm.results.storage.migration.failures import (
    NO_FAULT,
    Record,
    convert_labels,
    convert_members,
    convert_needs,
    convert_observed,
    convert_short_schedule,
    convert_signature,
    convert_witness,
    regroup,
)
from raftstorm.results.storage.migration.options import RENAMED_OPTIONS, rename_options
from raftstorm.results.storage.migration.simulations import SIMULATOR_VERSION, migrate_simulator_options
from raftstorm.results.storage.untrusted_values import listing, mapping

_FLAG: Final = re.compile(r"(?<= --)[a-z-]+")


def _unchanged(record: Record) -> Record:
    """Format 1 only added its number, and format 3 changed only the entries of runs."""
    return record


def _convert_entry(entry: Record) -> Record:
    entry = convert_members(
        entry,
        failures=convert_observed,
        expected=convert_observed,
        tolerated=convert_observed,
        circumstances=convert_signature,
        schedule=convert_short_schedule,
        needs=convert_needs,
        options=_with_unknown_schedule,
    )
    entry["simulated"] = entry.get("place") == "sim"
    for name in {"failures", "expected", "tolerated"} & entry.keys():
        entry[name] = regroup(entry[name])
    if not entry.get("schedule") and (failures := listing(entry.get("failures"))):
        entry["failures"] = [_with_suspected_trigger(mapping(failures[0])), *failures[1:]]
    if str(entry.get("command")).startswith("raftstorm run "):
        entry["command"] = _FLAG.sub(lambda flag: RENAMED_OPTIONS.get(flag[0], flag[0]), entry["command"])
    return entry


def _with_unknown_schedule(options: Record) -> Record:
    """Up to 0.15, a cell's options had only the name of its schedule file."""
    return {"schedule content": None, **options} if "schedule" in options else options


def _with_suspected_trigger(observed: Record) -> Record:
    """Before 0.13, nothing marked a class of fault that no reduction had confirmed.

    Only the entry of a search has a class, and it has one bug, which its first symptom names."""
    trigger = mapping(observed.get("failure")).get("trigger", "")
    return observed if trigger in ("", NO_FAULT) else observed | {"suspected": True}


def _to_finished_run(entry: Record) -> Record:
    """Up to 0.16, a simulation recorded only the kinds of its faults, and a run on real nodes had a separate record."""
    entry = convert_labels(entry) | {"fault_counts": dict.fromkeys(map(str, listing(entry.get("faults"))), 1)}
    witness = mapping(entry.get("witness"))
    if not witness:
        return entry
    done = convert_witness(witness)
    if witness.get("checked") is None:  # its own `promises` were judged by earlier rules
        done["witness"].setdefault("unknown", "its checks were not recorded")
    return entry | {name: done[name] for name in ("fault_counts", "form_coverage", "witness")}


def _convert_bisection(bisection: Record) -> Record:
    return convert_members(bisection, failure=convert_signature)


ENTRY_STEPS: Final = (_unchanged, _convert_entry, _to_finished_run)
BISECTION_STEPS: Final = (_unchanged, _convert_bisection, _unchanged)
FORMAT: Final = len(ENTRY_STEPS)


def migrate_configuration(content: Record) -> Record:
    """Converts a night's own copy of its configuration. That has no number, and one of today has no old names."""
    return convert_members(content, cell=_convert_cell, canary=_convert_cell)


def _convert_cell(table: Record) -> Record:
    is_first_simulator = table.get(SIMULATOR_VERSION) == 1
    return migrate_simulator_options(rename_options(table), is_simulated=is_first_simulator)
