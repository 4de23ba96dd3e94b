"""The settings and journals of searches from earlier releases."""

import json

import pytest

from raftstorm.harness.batch.journal import Journal
from raftstorm.harness.errors import BadInput
from raftstorm.results.bugs.finished_run import RUN_LINES, FinishedRun, Outcome
from raftstorm.results.storage.migration.searches import FORMAT, migrate_settings

FINDING = {"checker": "simulation", "kind": "safety", "text": "at 1.5 s: n2 voted twice in term 3: for n1 and n3"}
OLD_LINE = {"seed": 1, "verdict": "invalid", "trouble": "a traceback", "choices": {"judge-time-limit": 10}}
QUOTING = "Crash freedom containing code 1. It logged: out of luck"


@pytest.mark.parametrize(
    ("stored", "options"),
    [
        ({"options": {"expect": "serializable"}}, {"guarantee": "serializable", "final-restart": False}),
        ({"options": {"simulator-version": 2, "longest-gap": 3}, "format": 2}, {"max-outage": 3}),
        ({"options": {}, "real": True, "format": 3}, {}),
        ({"options": {}, "real": True, "format": 3, "version": "0.10.0"}, {"failover-timeout": 0}),
        (
            {"options": {"expected": [QUOTING]}, "real": True, "format": 3, "version": "0.5.0"},
            {"expected": ["Crash freedom containing out of luck"]},
        ),
        ({"options": {"expected": [QUOTING]}, "real": True, "version": "0.15.0"}, {"expected": [QUOTING]}),
    ],
)
def test_settings(stored, options):
    settings = migrate_settings(stored, options_of_runs=[{}, {"failover-timeout": 0}])
    assert settings == stored | {"options": options, "format": FORMAT}


def test_todays_settings_are_unchanged():
    settings = {"options": {}, "format": FORMAT}
    assert migrate_settings(settings, options_of_runs=[]) == settings


@pytest.mark.parametrize(
    ("members", "episodes"),
    [({}, [None, None]), ({"episode": 0}, [0, 0]), ({"episode": 0, "suspects": [[["pause"], 2, True]]}, [None, 2])],
)
def test_one_suspect_episode_applies_to_all_circumstances(members, episodes):
    line = OLD_LINE | {"findings": [FINDING | {"after": [["kill"], ["pause"]]} | members]}
    findings = RUN_LINES.decode(json.dumps(line).encode(), "trials.jsonl").unexpected
    assert [each.episode for each in findings] == episodes


def journal_with(tmp_path, line):
    (tmp_path / "trials.jsonl").write_text(json.dumps(line) + "\n")
    return Journal(tmp_path / "trials.jsonl", RUN_LINES)


def test_a_resumed_journal_has_lines_of_both_formats(tmp_path):
    journal = journal_with(tmp_path, OLD_LINE | {"findings": [FINDING | {"spoils": True}]})
    before = journal.path.read_text()
    added = FinishedRun(seed=2, outcome=Outcome.UNKNOWN, error="another")
    with journal:
        journal.append(added)
    old, new = journal.read()
    assert (old.error, old.choices, new) == ("a traceback", {"check-timeout": 10}, added)
    [finding] = old.unexpected
    assert (finding.failure.id, finding.group, finding.hides_others) == ("# voted twice in term #", 1, True)
    assert json.loads(journal.path.read_text().removeprefix(before))["format"] == FORMAT


@pytest.mark.parametrize(
    ("members", "message"),
    [
        ({"format": FORMAT + 1}, "upgrade raftstorm"),
        ({"findings": 5}, "line 1 is corrupt"),
        ({"findings": [5, FINDING]}, "line 1 is corrupt"),
        ({"findings": [{"group": [], "site": {}}]}, "line 1 is corrupt"),
        ({"choices": [{}]}, "line 1 is corrupt"),
    ],
)
def test_a_line_that_cannot_be_read_is_named(tmp_path, members, message):
    with pytest.raises(BadInput, match=message):
        list(journal_with(tmp_path, OLD_LINE | members).read())


@pytest.mark.parametrize(
    ("one", "other", "same"),
    [
        ("at 1.5 s: election safety: n1 and n2 both lead term 3", "at 9 s: election safety: n5 and n3 lead it", True),
        ("at 1.5 s: election safety: n1", "at 1.5 s: log matching: n1", False),
        ("at 1 s: n1 commits entry 5 with a gap before it", "at 2 s: n4 commits entry 77 with a gap before it", True),
    ],
)
def test_a_finding_without_a_rule_is_identified_by_its_words(one, other, same):
    line = OLD_LINE | {"findings": [FINDING | {"text": one}, FINDING | {"text": other}]}
    first, second = RUN_LINES.decode(json.dumps(line).encode(), "trials.jsonl").unexpected
    assert (first.failure == second.failure) is same


def test_expected_failures_keep_groups_of_their_own():
    lost = {"system": "", "workload": "set", "checker": "set-full", "kind": "lost"}
    findings = [{"failure": lost, "group": 1}]
    expected = [{"failure": lost | {"pattern": "lost"}, "group": 1}]
    reach = {"seconds": 9, "avoided": ["any strike when a node is elected"]}
    line = {"format": 4, "seed": 1, "verdict": "invalid", "findings": findings, "expected": expected, "reach": reach}
    run = RUN_LINES.decode(json.dumps(line | {"wall_s": 12, "faults": {"kill": 2}}).encode(), "trials.jsonl")
    assert [group.primary.pattern for group in run.groups] == ["", "lost"]
    assert (run.seconds, run.faults) == (12, {"kill": 2})
    assert run.main_phase.avoided == ("any action when a node is elected",)


def test_the_attempts_at_a_reproducer_keep_what_they_did_and_confirmed():
    lost = {"failure": {"system": "", "workload": "set", "checker": "set-full", "kind": "lost"}, "text": ""}
    fix = {"sighting": lost, "before": {"failed": 5, "runs": 5}, "after": {"failed": 0, "runs": 2}}
    done = {"faults": {"power": 1}, "checked": {"set": True}, "forms": ["scan"], "skipped_restart": True}
    line = done | {"fingerprint": {"test": "t"}, "sightings": [lost], "fixes": [fix]}
    run = RUN_LINES.decode(json.dumps(line).encode(), "it.jsonl")
    assert (run.faults, run.promises, run.tested_forms) == ({"power": 1}, {"set": True}, ("scan",))
    assert (run.conditions.skipped_restart, run.fingerprint.test, run.fix.after.runs) == (True, "t", 2)
    assert run.observations == [run.fix.observation]
