"""The journals and the stored configuration of nights from earlier releases."""

import json

import pytest
from msgspec.structs import replace

from raftstorm.results.nightly.comparison import Status, compare_results
from raftstorm.results.nightly.reader import ENTRY_LINES, JOURNAL, NightlyResult, read_result
from raftstorm.results.storage.migration.nights import migrate_configuration

LOST = {"system": "kv", "workload": "set", "checker": "set-full", "kind": "lost"}
OLD_LINE = {"cell": "kv", "number": 0, "seed": 1, "place": "local", "came": "invalid", "tested": {"version": "1"}}


def entry_with(**members):
    return ENTRY_LINES.decode(json.dumps(OLD_LINE | members).encode(), JOURNAL)


@pytest.mark.parametrize(("trigger", "suspected"), [("", False), ("no fault", False), ("power failure", True)])
def test_a_class_without_a_schedule_is_only_suspected(trigger, suspected):
    [observed] = entry_with(failures=[{"failure": LOST | {"trigger": trigger}}]).failures
    assert observed.suspected == suspected


@pytest.mark.parametrize(
    ("stored", "today"),
    [
        ("raftstorm run --judge-reads linearizable --seed 1", "raftstorm run --check-reads-as linearizable --seed 1"),
        ("raftstorm run --expected lost", "raftstorm run --expected lost"),
        ("./build --expect 1", "./build --expect 1"),
    ],
)
def test_a_command_has_todays_flags(stored, today):
    assert entry_with(command=stored).command == today


@pytest.mark.parametrize(("stored", "status"), [({}, Status.RARE), ({"schedule content": "b"}, Status.NEW)])
def test_a_schedule_whose_content_was_not_recorded_has_not_changed(tmp_path, stored, status):
    passed = entry_with(came="valid", options={"schedule": "s.toml"} | stored)
    failed = entry_with(failures=[{"failure": LOST}], options={"schedule": "s.toml", "schedule content": "a"})
    [failure] = compare_results(NightlyResult(tmp_path, (failed,)), [NightlyResult(tmp_path, (passed,))], ()).failures
    assert failure.status is status


def test_a_resumed_journal_has_lines_of_both_formats(tmp_path):
    failures = [{"failure": LOST}, {"failure": LOST | {"kind": "duplicated"}}]
    added = replace(entry_with(failures=failures), number=1, command="raftstorm run --param x --steered")
    old_line = json.dumps(OLD_LINE | {"failures": failures}).encode()
    (tmp_path / JOURNAL).write_bytes(old_line + b"\n" + ENTRY_LINES.encode(added))
    old, new = read_result(tmp_path).runs
    assert [group.primary.kind for group in old.groups] == ["lost", "duplicated"]
    assert new == added


def test_a_stored_configuration_has_todays_options():
    stored = {"seeds": 2, "cell": [{"name": "a", "judge-reads": "linearizable"}], "canary": {"longest-gap": 3}}
    today = {"seeds": 2, "cell": [{"name": "a", "check-reads-as": "linearizable"}], "canary": {"max-outage": 3}}
    assert migrate_configuration(stored) == today
    assert migrate_configuration(today) == today
