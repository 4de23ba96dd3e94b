"""The scenarios that change the members, and the rules about members in ordinary runs, on the virtual server."""

import asyncio
import json
import re
from math import inf

import pytest

from raftstorm.checkers.raft.scenario_log import Ending
from raftstorm.client import Indefinite, NotLeader
from raftstorm.harness.scenarios.catalog import SCENARIOS
from raftstorm.harness.scenarios.families import non_voters
from raftstorm.harness.scenarios.not_reached import LostRace
from raftstorm.harness.scenarios.player import ScenarioPlayer
from raftstorm.harness.scenarios.requests import Requests
from raftstorm.harness.scenarios.stage import Stage
from tests.command import command_output
from tests.harness.scenarios import varied_raft
from tests.harness.scenarios.library_raft import LibraryRaft
from tests.harness.scenarios.matrix import options, play
from tests.harness.scenarios.member_matrix import MEMBER_CLAIMS
from tests.harness.scenarios.member_raft import WAYS, MemberRaft
from tests.harness.scenarios.member_textbook import with_member_changes
from tests.harness.scenarios.varied_raft import VariedRaft
from tests.harness.scenarios.virtual_textbook import Textbook
from tests.sampling import slow_after

pytestmark = pytest.mark.usefixtures("textbook")
NOT_REACHED = {("leader-stores-own-removal", "on-apply"), ("leader-leaves-last-voter", "on-apply")}
"""With `on-apply`, a removal takes effect only when it is committed, and the removed leader steps down then."""


@pytest.mark.parametrize("scenario", slow_after(2, [*MEMBER_CLAIMS]))
def test_a_scenario_exposes_its_mistake(scenario):
    nodes = 5 if "five nodes" in SCENARIOS[scenario].needs else 3
    played = play(scenario, 1, MEMBER_CLAIMS[scenario][0], (nodes, ["on-append", "eager"], []))
    assert played.outcome is Ending.VIOLATED, played.text


@pytest.mark.heavy
@pytest.mark.parametrize("case", slow_after(3, [(name, way) for name in MEMBER_CLAIMS for way in WAYS]), ids=str)
def test_each_way_to_change_members_passes(case):
    scenario, way = case
    variations = [way, "rejoins-empty", "exits-on-removal", "first-entry"]
    if scenario in ("leader-leaves-last-voter", "last-voter-is-read"):  # they need nodes that return with their data
        variations.remove("rejoins-empty")
    if scenario == "removed-node-confirms-read":  # otherwise the removed nodes depose the leader before the read
        variations.append("pre-vote")
    played = play(scenario, 1, "none", (5, variations, []))
    assert played.outcome is (Ending.NOT_REACHED if case in NOT_REACHED else Ending.PASSED), played.text


@pytest.mark.heavy
@pytest.mark.parametrize("scenario", slow_after(0, ["change-is-overwritten", "two-changes-at-once"]))
def test_requests_without_any_effect_do_not_pass(scenario, monkeypatch):
    monkeypatch.setattr(MemberRaft, "_change", lambda *arguments: None)
    assert play(scenario, 1, "none", (3, ["on-append"], [])).outcome is Ending.NOT_REACHED


def run(*arguments, mistake="none", variations=("joint",)):
    with with_member_changes():
        return command_output("run", *options(3, variations, [], mistake), "--seed=1", "--runs=1", *arguments)


@pytest.mark.slow
def test_a_leader_may_back_up_through_a_long_log_by_one_entry_at_a_time():
    variations = ["joint", "no-snapshots", "back-up-by-entry", "rejoins-empty"]
    scenarios = "change-survives-compaction,node-is-added-while-down"  # the first commits hundreds of entries
    code, out, _ = run(f"--scenario={scenarios}", "--jobs=1", variations=variations)
    assert (code, "1 passed" in out) == (0, True), out


@pytest.mark.heavy
def test_an_ordinary_run_checks_the_members():
    arguments = "--nemesis=membership", "--time-limit=15", "--rate=10", "--workload=register", "--json"
    verdict = json.loads(run(*arguments, variations=("joint", "rejoins-empty"))[1])
    [polls] = [each for each in verdict["checkers"] if each["checker"] == "raft-polls"]
    assert verdict["verdict"] == "valid"
    assert {"members-agree", "changes-are-kept"} <= polls["details"]["invariants"].keys()


@pytest.mark.heavy
@pytest.mark.parametrize("step", slow_after(1, ["stop n", "start n", "ask n"]))
def test_a_run_that_ends_in_a_scenario_restores_the_members(step, monkeypatch):
    def narrate(player, each, narrate=ScenarioPlayer._narrate):
        narrate(player, each)
        if each.text.startswith(step):
            player._is_stopped = lambda: True

    monkeypatch.setattr(ScenarioPlayer, "_narrate", narrate)
    code, output, _ = run("--scenario=learner-gets-entry", "--json", variations=("on-append", "rejoins-empty"))
    verdict = json.loads(output)
    assert [each["outcome"] for each in verdict["scenarios"]] == ["not played"]
    assert (code, [each["checker"] for each in verdict["checkers"] if each["verdict"] != "valid"]) == (2, ["scenarios"])


def test_a_client_without_the_methods_gets_one_line():
    names = ",".join(["healthy-cluster-commits", *MEMBER_CLAIMS])
    _, output, errors = command_output("run", *options(3, [], [], "none"), f"--scenario={names}", "--no-final-restart")
    text = " ".join((output + errors).split())
    assert text.count("add_member() and remove_member(). Add that to your client") == 1, text
    assert [name for name in MEMBER_CLAIMS if name in text] == []


def test_voters_must_be_names(monkeypatch):
    monkeypatch.setattr(MemberRaft, "status", lambda raft: {"role": raft.role, "term": raft.term, "voters": [1, 2]})
    code, _, errors = run("--scenario=removed-node-returns")
    assert (code, "The `voters` of a Status must be a list of node names, not [1, 2]." in errors) == (2, True), errors


@pytest.mark.heavy
def test_a_candidate_that_cannot_win_may_stay_ahead_of_one_that_can(monkeypatch):
    """As in etcd without pre-vote, it asks no learner, and ignores the requests of earlier terms."""

    def receive(raft, message, receive=VariedRaft.receive):
        if message["kind"] != "request_vote" or (message["term"] >= raft.term and raft._is_fit(message)):
            receive(raft, message)

    def tick(raft, tick=VariedRaft.tick):
        has_no_leader = raft.role != "leader" and raft.now() > raft.heard_s + 0.15
        if has_no_leader and raft.term < 130 and any(raft._is(each, "learners") for each in raft.peers):
            raft.deadline -= 0.1
        tick(raft)

    monkeypatch.setattr("raftstorm.harness.scenarios.progress.MAX_LIMITS", 1.5)
    monkeypatch.setattr(VariedRaft, "receive", receive)
    monkeypatch.setattr(VariedRaft, "tick", tick)
    played = play("promoted-node-campaigns", 1, "none", (3, ["on-append"], []))
    assert (played.outcome, played.text.endswith("still holding elections")) == (Ending.NOT_REACHED, True), played.text


@pytest.mark.heavy
@pytest.mark.parametrize(("commits", "reason"), [(0, "no longer led when entry"), (1, "without a majority")])
def test_a_copy_that_a_leader_had_no_time_to_count_proves_nothing(commits, reason, monkeypatch):
    """The polls show a leader that has committed too little, and a learner with more than that."""

    def require_ignored_copy(stage, first, require=non_voters._require_ignored_copy):
        last = stage[first.node]
        for poll in stage.after(first):
            poll.role = "follower"
        last.commit = last.applied = min(stage[node].end for node in stage.nodes) + commits
        assert last.commit < last.end
        require(stage, first)

    monkeypatch.setattr(non_voters, "_require_ignored_copy", require_ignored_copy)
    played = play("learner-gets-entry", 1, "none", (3, ["on-append", "eager"], []))
    outcome = Ending.SUSPECTED if commits else Ending.NOT_REACHED
    assert (played.outcome, reason in played.text) == (outcome, True), played.text


@pytest.mark.heavy
def test_idle_voters_may_elect_only_once_a_request_arrives(monkeypatch):
    def on_append(raft, peer, is_current, message, on_append=MemberRaft.on_append):
        on_append(raft, peer, is_current, message)
        raft.deadline = inf if is_current and raft.members["learners"] == [] and raft.has_had_learner else raft.deadline
        raft.has_had_learner |= bool(raft.members["learners"])

    def request(raft, sent, respond, request=MemberRaft.request):
        if sent["op"] == "write" and raft.deadline == inf:
            raft.reset_timer()
        request(raft, sent, respond)

    monkeypatch.setattr(MemberRaft, "has_had_learner", False, raising=False)
    monkeypatch.setattr(MemberRaft, "on_append", on_append)
    monkeypatch.setattr(MemberRaft, "request", request)
    played = play("promoted-node-votes", 1, "none", (3, ["on-append"], []))
    assert played.stall is None, played.text


@pytest.mark.heavy
def test_a_removed_leader_that_serves_only_for_a_moment_is_found(monkeypatch):
    def request(raft, sent, respond, request=MemberRaft.request):
        raft.was_voter_s = raft.now() if raft._is_voter(raft.name) else raft.was_voter_s
        is_early = sent["op"] == "write" and raft.now() < raft.was_voter_s + 0.25
        (LibraryRaft.request if is_early else request)(raft, sent, respond)

    monkeypatch.setattr(MemberRaft, "was_voter_s", 0, raising=False)
    monkeypatch.setattr(MemberRaft, "request", request)
    assert play("leader-removes-itself", 1, "removed-leader-stays", (3, ["on-append"], [])).outcome is Ending.VIOLATED


@pytest.mark.heavy
def test_a_leader_that_resumes_its_term_after_a_restart_is_no_election(monkeypatch):
    def tick(raft, tick=MemberRaft.tick):
        if (raft.name, raft.term) in led and raft.role == "follower" and not raft.elected_s:
            raft.votes = {raft.name, *raft.peers}
            raft.count_votes()
        led.update([(raft.name, raft.term)] * (raft.role == "leader"))
        tick(raft)

    led = set()
    monkeypatch.setattr(MemberRaft, "tick", tick)
    played = play("node-is-added-while-down", 1, "none", (3, ["on-append", "rejoins-empty"], []))
    stopped, started = (next(it for it in played.steps if it.text.startswith(verb)) for verb in ("stop", "start"))
    terms = [max(state.term for state in step.nodes.values() if state) for step in (stopped, started)]
    assert (played.outcome, terms[0] < terms[1]) == (Ending.PASSED, True), played.text


@pytest.mark.heavy
def test_the_events_of_a_violation_have_the_requested_changes():
    _, output, _ = run("--scenario=learner-gets-entry", mistake="count-learner-copies", variations=("on-append",))
    events = " ".join(output.partition("\nEvents ")[2].split())
    assert re.search(
        r"acknowledged a request to remove (n\d) .* acknowledged a request to add \1 as a learner", events
    ), output
    assert "fault membership" not in events


@pytest.mark.heavy
def test_a_write_that_is_slow_before_a_cut_acts_does_not_release_the_changes(monkeypatch):
    def begin_cut(stage, groups, one_way, begin_cut=Stage._begin_cut):
        busy_until_ns[0] = stage.now() + 100_000_000
        return begin_cut(stage, groups, one_way)

    async def call(requests, *arguments, call=Requests._call):
        await requests.world.sleep(max(0, busy_until_ns[0] - requests.world.now()) / 1e9)
        await call(requests, *arguments)

    busy_until_ns = [0]
    monkeypatch.setattr("tests.harness.scenarios.virtual_textbook.FAULT_S", 0.4)
    monkeypatch.setattr(Stage, "_begin_cut", begin_cut)
    monkeypatch.setattr(Requests, "_call", call)
    played = play("two-changes-at-once", 1, "none", (3, ["on-append", "eager"], []))
    assert played.outcome is Ending.PASSED, played.text


@pytest.mark.heavy
def test_a_change_that_arrives_as_an_entry_does_not_test_the_snapshot(monkeypatch):
    """The leader only seems to have compacted its log, and the node later takes a snapshot of its own."""

    async def compacted(stage, among, beyond):
        await stage.commit(*among)  # the followers then know that the change is committed
        return beyond

    async def installed(stage, node, index):
        await stage.see(node, lambda poll: poll.reached >= index, "")
        await stage.commit(count=40)

    monkeypatch.setattr(Stage, "compact", compacted)
    monkeypatch.setattr(Stage, "installed", installed)
    played = play("change-arrives-in-snapshot", 1, "install-keeps-members", (3, ["on-append", "whole-batch"], []))
    assert (played.outcome, "as an entry" in played.text) == (Ending.NOT_REACHED, True), played.text


@pytest.mark.heavy
@pytest.mark.parametrize(("election_factor", "copied_s", "steps_down_s"), [(1, 0, 0.07), (4, 0.2, 0.5)])
def test_a_leader_that_steps_down_before_a_delayed_response_does_not_pass(
    election_factor, copied_s, steps_down_s, monkeypatch
):
    def append(raft, members, append=MemberRaft._append):
        raft.changed_s = raft.now()
        append(raft, members)

    def receive(raft, message, receive=MemberRaft.receive):
        status(raft)
        receive(raft, message)

    def status(raft, status=MemberRaft.status):
        if raft.role == "leader" and not raft._is_voter(raft.name) and raft.now() > raft.changed_s + steps_down_s:
            raft.role = "follower"
            raft.reset_timer()
        return status(raft)

    def replicate(raft, peer, replicate=MemberRaft.replicate):
        if raft._is_voter(raft.name) or raft.now() >= raft.changed_s + copied_s:
            replicate(raft, peer)

    def reset_timer(raft, reset_timer=MemberRaft.reset_timer):
        reset_timer(raft)
        raft.deadline = raft.now() + election_factor * (raft.deadline - raft.now())

    monkeypatch.setattr(MemberRaft, "_append", append)
    for method in (receive, status, replicate, reset_timer):
        monkeypatch.setattr(MemberRaft, method.__name__, method)
    played = play("leader-stores-own-removal", 1, "count-removed-leader", (3, ["on-append", "eager"], []))
    assert played.outcome is not Ending.PASSED, played.text


@pytest.mark.heavy
def test_the_former_voters_may_have_committed_an_entry_that_the_remaining_ones_lack(monkeypatch):
    def require_ignored_copy(stage, first, require=non_voters._require_ignored_copy):
        behind = min((stage[node] for node in stage.members), key=lambda poll: poll.end)
        behind.commit = behind.applied = behind.last_index = first.reached - 1
        require(stage, first)

    monkeypatch.setattr(non_voters, "_require_ignored_copy", require_ignored_copy)
    played = play("leader-stores-own-removal", 1, "none", (3, ["on-append", "eager"], []))
    assert played.outcome is Ending.PASSED, played.text


@pytest.mark.heavy
@pytest.mark.parametrize(("lost", "outcome"), [(4, Ending.VIOLATED), (6, Ending.NOT_REACHED)])
def test_a_lost_race_earns_a_further_attempt(lost, outcome, monkeypatch):
    async def change_while_cut(stage, *arguments, change_while_cut=Stage.change_while_cut, **named):
        if stage.attempt < lost:
            raise LostRace("too late")
        return await change_while_cut(stage, *arguments, **named)

    monkeypatch.setattr(Stage, "change_while_cut", change_while_cut)
    assert play("two-changes-at-once", 1, "overlapping-changes", (3, ["on-append"], [])).outcome is outcome


@pytest.mark.heavy
@pytest.mark.parametrize("scenario", ["change-is-overwritten", "two-changes-at-once"])
def test_a_change_that_arrives_after_the_step_down_does_not_pass(scenario, monkeypatch):
    async def call(client, op, call=Textbook.call, **fields):
        if op != "remove_member":
            return await call(client, op, **fields)
        await asyncio.sleep(0.2)
        try:
            return await call(client, op, **fields)
        except NotLeader:
            raise Indefinite("HTTP 500") from None

    monkeypatch.setattr(Textbook, "call", call)
    monkeypatch.setattr(varied_raft, "QUORUM_S", 0.15)
    played = play(scenario, 1, MEMBER_CLAIMS[scenario][0], (3, ["on-append", "eager", "step-down"], []))
    assert (played.outcome, "before it arrived" in played.text) == (Ending.NOT_REACHED, True), played.text


@pytest.mark.heavy
def test_a_refused_change_is_not_among_the_events(monkeypatch):
    async def remove(stage, node, remove=Stage.remove):
        follower = stage.others(await stage.elect(), node)[0]
        await stage.allow_removal(node)
        refused = stage.ask_to_remove(follower, node)
        await stage.outcomes(refused)
        assert refused.is_refused
        await remove(stage, node)

    monkeypatch.setattr(Stage, "remove", remove)
    _, output, _ = run("--scenario=learner-gets-entry", mistake="count-learner-copies", variations=("on-append",))
    assert " ".join(output.partition("\nEvents ")[2].split()).count("a request to remove") == 1, output


@pytest.mark.heavy
@pytest.mark.parametrize("seed", [700, 706])
def test_the_next_snapshot_does_not_always_hide_a_truncation(seed):
    assert play("change-is-overwritten", seed, "truncation-keeps-members").outcome is Ending.VIOLATED


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("variations", "mistake", "outcome"),
    [
        (["half-commits"], "none", Ending.VIOLATED),
        (["half-commits", "states-half-commits"], "none", Ending.PASSED),
        (["half-commits", "states-half-commits"], "count-learner-copies", Ending.VIOLATED),
    ],
)
def test_half_of_four_voters_may_commit_only_if_the_client_states_that(variations, mistake, outcome):
    played = play("learner-gets-entry", 1, mistake, (5, ["on-append", "eager", *variations], []))
    assert played.outcome is outcome, played.text
