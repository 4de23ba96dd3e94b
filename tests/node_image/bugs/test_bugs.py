"""The bug catalogue: each bug's rule holds without it and is violated with it."""

from __future__ import annotations

from dataclasses import replace
from importlib import import_module

import pytest

from raftstorm.node_image.bugs import BUGS, CHECKS, GROUPS, Bug
from raftstorm.node_image.driver.group_commit import GroupCommit
from raftstorm.node_image.injected_bugs import variant, variants
from raftstorm.node_image.raft.log import Log
from raftstorm.node_image.replica import Replica
from raftstorm.node_image.storage import recover
from tests.node_image.bugs.scenarios import SCENARIOS
from tests.node_image.driver.test_node import ALONE, LATER, started
from tests.node_image.raft.manual_cluster import ManualCluster, T

for module in ("votes", "log", "commit", "reads", "state_machine", "membership", "liveness"):
    import_module(f"tests.node_image.bugs.{module}")

every_bug = pytest.mark.parametrize("bug", BUGS.values(), ids=BUGS)


@every_bug
def test_rule_holds_without_the_bug_and_fails_with_it(bug: Bug) -> None:
    run = SCENARIOS[bug.name]
    assert (run(frozenset()), run(frozenset({bug.name}))) == (True, False)


@every_bug
def test_catalogue_entry_is_complete(bug: Bug) -> None:
    assert BUGS[bug.name] is bug
    assert bug.name == bug.name.lower().replace(" ", "-")
    assert bug.group in GROUPS
    assert bug.checks
    assert set(bug.checks) <= CHECKS.keys()
    for sentence in (bug.description, bug.breaks):
        assert sentence.strip(" .") == sentence
        assert 30 < len(sentence) < 130


def test_catalogue_is_grouped_and_matches_variants_and_scenarios() -> None:
    groups = [bug.group for bug in BUGS.values()]
    assert groups == sorted(groups, key=GROUPS.index)
    assert {name for _, name in variants._VARIANTS} == set(BUGS) == set(SCENARIOS)


@pytest.mark.parametrize("correct", [Log, Replica, GroupCommit, recover])
def test_variant_is_the_original_without_a_matching_bug(correct: object) -> None:
    assert variant(correct, frozenset()) is correct
    assert variant(correct, frozenset({"wall-clock-lease"})) is correct


def test_conflicting_bugs_are_rejected() -> None:
    with pytest.raises(AssertionError, match="two bugs replace the same code: forget-term, forget-vote"):
        ManualCluster(bugs=["forget-vote", "forget-term"])


# Bugs are harmless without faults


@pytest.mark.heavy
@every_bug
def test_fault_free_cluster_commits_and_reads(bug: Bug) -> None:
    cluster = ManualCluster(5, bugs=[bug.name])
    cluster.elect("n1")
    for number in range(20):
        cluster.propose("n1", b"%d" % number)
        cluster.settle()
        cluster.wait(T / 4)
    cluster.nodes["n2"].read_index(7, cluster.now)
    cluster.settle()
    assert cluster.leaders() == ["n1"]
    assert cluster.reads["n2"] == [(7, 21)]
    assert {tuple(machine.commands) for machine in cluster.machines.values()} == {
        tuple(b"%d" % number for number in range(20))
    }


@pytest.mark.heavy
@every_bug
def test_fault_free_node_serves_requests_and_takes_snapshots(bug: Bug) -> None:
    host = started(replace(ALONE, bug=bug.name))
    host.run_until(LATER + 2)
    for number in range(1, 26):
        host.request(op="write", key="k", value=number, session="s", seq=2 * number - 1)
        host.sync_all()
        host.request(op="cas", key="k", expected=number, new=-number, session="s", seq=2 * number)
        host.sync_all()
        assert host.replies[-1]["matched"] is True
    host.request(op="txn", steps=[["add", "a", -1], ["add", "b", 1]])
    host.run_until(host.now + 1)
    assert host.replies[-1]["value"] == [["add", "a", -1], ["add", "b", 1]]
    host.request(op="read", key="k")
    host.run_until(host.now + 1)
    assert host.replies[-1]["value"] == -25
    assert all(reply["ok"] for reply in host.replies)
    assert "snapshot" in host.files
