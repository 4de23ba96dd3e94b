"""The basics, partial partitions and crashes at each step, on the varied textbook server in virtual time."""

import json
import re
from math import inf
from types import SimpleNamespace

import pytest

from raftstorm.checkers.raft.scenario_log import Ending
from raftstorm.harness.scenarios.catalog import SCENARIOS
from raftstorm.harness.scenarios.families import followers
from raftstorm.harness.scenarios.faults import Fault
from raftstorm.harness.scenarios.not_reached import NotReached
from raftstorm.harness.scenarios.requests import Requests
from raftstorm.harness.scenarios.stage import Stage
from tests.command import command_output
from tests.harness.scenarios.library_raft import LibraryRaft
from tests.harness.scenarios.matrix import options, play

pytestmark = [pytest.mark.usefixtures("textbook"), pytest.mark.heavy]
STICKY = ["pre-vote", "sticky"]


def run(scenarios, mistake="none", variations=(), *arguments):
    arguments = (*options(3, variations, [], mistake), f"--scenario={scenarios}", "--runs=1", *arguments)
    return json.loads(command_output("run", "--seed=1", *arguments, "--json")[1])


@pytest.mark.parametrize(
    ("mistake", "basic"), [("ignore-acks", "healthy-cluster-commits"), ("needs-every-vote", "each-majority-commits")]
)
def test_a_failed_basic_scenario_is_named_and_the_rest_are_skipped(mistake, basic):
    verdict = run("all", mistake)
    violated, *rest = (each for each in verdict["scenarios"] if each["outcome"] != "passed")
    assert (verdict["verdict"], violated["name"], violated["outcome"]) == ("invalid", basic, "violated")
    assert {each["text"] for each in rest} == {f"it was skipped, because {basic} did not pass"}
    assert (len(verdict["scenarios"]), len(verdict.get("runs", [verdict]))) == (len(SCENARIOS), 1)


def test_another_rule_that_breaks_in_a_basic_scenario_skips_nothing(monkeypatch):
    def status(raft, status=LibraryRaft.status):
        return status(raft) | {"hash": raft.name}

    monkeypatch.setattr(LibraryRaft, "status", status)
    basic, other = run("healthy-cluster-commits,minority-commits-nothing", "none", (), "--jobs=1")["scenarios"]
    assert (basic["broken"], "skipped" in other["text"]) == ("same-log-same-state", False)


def test_a_system_may_move_its_leader_to_a_preferred_node(monkeypatch):
    def tick(raft, tick=LibraryRaft.tick):
        if raft.role == "leader" and raft.name != "n3":
            raft.request({"op": "transfer", "to": "n3"}, id)
        tick(raft)

    monkeypatch.setattr(LibraryRaft, "tick", tick)
    assert play("leader-stays", 1, "none", (3, ["first-entry"], [])).outcome is Ending.PASSED


def test_a_stall_during_a_partial_partition_is_a_violation_only_if_failover_is_promised():
    note, promised = (
        play("partial-partition-lasts", 1, "none", (3, STICKY + each, [])) for each in ([], ["promises-failover"])
    )
    assert (note.outcome, note.is_unsupported, promised.outcome) == (Ending.NOT_REACHED, True, Ending.VIOLATED)
    assert all("could only send to" in each.text for each in (note, promised))


def played_steps(play):
    return [int(call) for step in play["steps"] for call in re.findall(r"at its disk call (\d+)", step["text"])]


def test_a_list_plays_every_step():
    scenarios = "healthy-cluster-commits,crash-at-each-truncation-step"
    played = run(scenarios, "none", ["several-files", "step-down", "pre-vote"], "--jobs=1")["scenarios"][-1]
    total = int(re.search(r"at each of the (\d+) disk calls", played["text"])[1])
    assert total > 3
    assert played_steps(played) == [*range(1, total + 3)]  # two more show the end


def test_the_steps_of_a_vote_do_not_pass_once_a_lone_start_has_failed(monkeypatch):
    async def restart_alone(stage, crash, restart=Stage.restart_alone):
        after = await restart(stage, crash)
        if stage.has("status without a majority"):
            stage._cluster.starts_alone = False
            raise NotReached("it reported no status")
        return after

    monkeypatch.setattr(Stage, "restart_alone", restart_alone)
    played = play("crash-at-each-vote-step", 1, "none", (3, [], []))
    assert (played.outcome, played.is_unsupported) == (Ending.NOT_REACHED, True), played.text


def test_a_vote_that_is_stored_after_its_term_is_suspected():
    played = play("crash-at-each-vote-step", 1, "term-before-vote", (3, [], []))
    assert played.outcome in (Ending.SUSPECTED, Ending.VIOLATED), played.text
    assert "Vote persistence" in played.text or "One vote per term" in played.text


@pytest.mark.parametrize("scenario", ["snapshot-receiver-restarts", "snapshot-sender-is-lost"])
def test_a_large_snapshot_of_small_chunks_is_held_halfway(scenario, monkeypatch):
    """It has a hundred chunks of 4 kB."""

    def send(raft, peer, kind, send=LibraryRaft.send, **fields):
        send(raft, peer, kind, padding="x" * (4000 if kind == "install" else 0), **fields)

    def write_large_values(requests, node):
        return [SimpleNamespace(invocation=SimpleNamespace(value=400_000), done=lambda: True, is_ok=True)]

    monkeypatch.setattr(Requests, "write_large_values", write_large_values)
    monkeypatch.setattr("benchmarks.raft_invariants.textbook.CHUNKS", 100)
    monkeypatch.setattr(LibraryRaft, "send", send)
    played = play(scenario, 1, "none", (3, ["eager"], []))
    assert played.outcome is Ending.PASSED, played.text


def test_a_follower_that_only_refuses_forwarded_writes_is_no_witness():
    [played] = run("forwarded-write-loses-leader")["scenarios"]
    assert played["text"] == "needs followers that forward writes"


@pytest.mark.parametrize("form", ["State{}", "ServerState::{}", "Role.{}"])
def test_a_role_may_have_the_name_of_a_constant(form, monkeypatch):
    def status(raft, status=LibraryRaft.status):
        return status(raft) | {"role": form.format(raft.role.capitalize())}

    monkeypatch.setattr(LibraryRaft, "status", status)
    assert play("short-log-campaigns", 1, "none", (3, [], [])).outcome is Ending.PASSED


def test_an_idle_follower_may_stop_its_timer_until_a_request_arrives(monkeypatch):
    def on_append(raft, peer, is_current, message, on_append=LibraryRaft.on_append):
        on_append(raft, peer, is_current, message)
        raft.deadline = inf if is_current and not message["entries"] else raft.deadline

    def request(raft, sent, respond, request=LibraryRaft.request):
        if sent["op"] == "write" and raft.deadline == inf:
            raft.reset_timer()
        request(raft, sent, respond)

    monkeypatch.setattr(LibraryRaft, "on_append", on_append)
    monkeypatch.setattr(LibraryRaft, "request", request)
    assert play("each-majority-commits", 1, "none", (3, [], [])).outcome is Ending.PASSED


def test_a_large_heartbeat_is_not_mistaken_for_a_late_append(monkeypatch):
    def send(raft, peer, kind, send=LibraryRaft.send, **fields):
        send(raft, peer, kind, headers="x" * 250, **fields)

    monkeypatch.setattr(LibraryRaft, "send", send)
    monkeypatch.setattr("tests.harness.scenarios.virtual_textbook.FAULT_S", 0.06)
    assert play("late-append", 1, "cut-at-every-append", (3, ["no-snapshots"], [])).outcome is Ending.VIOLATED


def test_a_leader_has_not_stayed_once_its_followers_have_left_its_term():
    assert play("leader-stays", 51, "no-heartbeats", (3, ["sticky", "eager"], [])).outcome is not Ending.PASSED


def test_a_read_may_return_the_large_value_of_an_earlier_scenario(monkeypatch):
    def write_once(requests, node, write=Requests.write_large_values):
        if not requests.large_keys:
            requests.max_value_bytes = 100_000
            return write(requests, node)
        requests.keys += requests.large_keys  # as if the writes had failed
        return []

    monkeypatch.setattr(Requests, "write_large_values", write_once)
    verdict = run("snapshot-receiver-restarts,snapshot-sender-is-lost", "none", (), "--no-final-restart")
    assert [each["text"] for each in verdict["scenarios"] if "had written" in each["text"]] == []
    assert verdict["verdict"] == "valid"


def test_a_node_that_was_sent_no_read_is_not_said_to_have_served_none(monkeypatch):
    async def delay(stage, senders, receivers, share):
        await stage.kill(receivers[0])

    monkeypatch.setattr(Stage, "delay", delay)
    played = play("new-leader-reads", 1, "none", (3, ["first-entry"], []))
    assert (played.outcome, "acknowledged no write" in played.text) == (Ending.NOT_REACHED, True), played.text


def test_a_late_status_does_not_hide_a_node_that_is_stuck():
    assert play("follower-cannot-store", 906, "stuck-after-disk-error").outcome is Ending.VIOLATED


def test_a_node_that_stores_no_entries_after_a_disk_error_does_not_pass(monkeypatch):
    def write(raft, record, sync):
        raft._disk.__self__.has_gap = False
        try:
            raft._disk([*record[:2], raft.lost, [], None] if hasattr(raft, "lost") else record, sync)
            raft.is_failing = False
        except OSError:
            raft.is_failing, raft.lost = True, getattr(raft, "lost", record[2])

    monkeypatch.setattr(LibraryRaft, "_write", write)
    played = play("follower-cannot-store", 900, "none")
    assert (played.outcome, "came back with a log up to" in played.text) == (Ending.SUSPECTED, True), played.text


def test_a_forwarded_write_that_never_outlasts_the_long_isolation_says_so(monkeypatch):
    async def only_briefly(stage, keys_exist, alone_s, lose=followers._lose_responses):
        return None if alone_s else await lose(stage, keys_exist, alone_s)

    monkeypatch.setattr(followers, "_lose_responses", only_briefly)
    assert "but only briefly" in play("forwarded-write-loses-leader", 1, "none", (3, ["first-entry"], [])).text


def test_the_steps_go_on_after_a_round_that_was_a_short_one(monkeypatch):
    def was_at_disk_call(fault, original=Fault.was_at_disk_call.fget):
        first_faults.append(fault)
        return fault is not first_faults[0] and original(fault)

    first_faults = []
    monkeypatch.setattr(Fault, "was_at_disk_call", property(was_at_disk_call))
    assert play("crash-at-each-truncation-step", 102, "unfinished-truncation").outcome is Ending.VIOLATED
