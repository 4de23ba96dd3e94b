"""A wait that times out is evidence, a suspicion is no pass, and neither is a rule that could not have failed."""

import json
from pathlib import Path

import pytest

from raftstorm.checkers.raft.scenario_log import Ending
from raftstorm.harness.scenarios.catalog import SCENARIOS
from raftstorm.harness.scenarios.links import Links
from raftstorm.scenarios import Witness, scenario
from tests.command import command_output
from tests.harness.scenarios import varied_textbook
from tests.harness.scenarios.library_raft import LibraryRaft
from tests.harness.scenarios.matrix import options, play
from tests.virtual_time import FakeMachine

pytestmark = pytest.mark.usefixtures("textbook")


def run(scenarios, *arguments, mistake="none", variations=()):
    settings = options(3, variations, [], mistake)
    return command_output("run", *settings, f"--scenario={scenarios}", "--seed=1", "--runs=1", "--jobs=1", *arguments)


def hold_timer(monkeypatch, condition):
    def tick(raft, tick=LibraryRaft.tick):
        if raft.role != "leader" and condition(raft):
            raft.reset_timer()
        tick(raft)

    monkeypatch.setattr(LibraryRaft, "tick", tick)


@pytest.mark.parametrize(
    ("links", "running", "group"),
    [
        ("12 21", "123", "12"),
        ("12 21 13 31 23 32", "123", "123"),
        ("12 21 13 31 23 32", "23", "23"),
        ("12 21 31", "123", ""),
        ("12 21 13 31", "123", ""),
        ("12 21 31", "12", "12"),
        ("12", "123", ""),
        ("12 21", "13", ""),
    ],
)
def test_a_majority_must_serve_only_if_no_other_node_can_disturb_it(links, running, group):
    network = Links("123")
    network.leave_open([tuple(link) for link in links.split()], 0)
    assert network.closed_group(running, 2) == [*group]


def test_a_link_that_was_cut_gets_as_long_again_for_tcp():
    network = Links("123")
    network.leave_open([("1", "2")], 10)
    assert network.usable_ns == 0
    network.leave_open([("1", "3")], 40)
    assert network.usable_ns == 70


async def leader_dies(stage):
    leader = await stage.elect()
    await stage.kill(leader)
    return Witness(await stage.elect(*stage.others(leader)), "another node took over")


async def leader_dies_unwatched(stage):
    leader = await stage.elect()
    await stage.kill(leader)
    followers = stage.others(leader)
    await stage.wait(lambda: any(stage[node].role == "leader" for node in followers), "nobody took over")
    return Witness(followers[0], "another node took over")


@pytest.fixture(params=[leader_dies, leader_dies_unwatched])
def own_scenario(request, monkeypatch):
    monkeypatch.setitem(SCENARIOS, "figure-8", scenario()(request.param)._replace(name="figure-8"))
    return "figure-8"


@pytest.mark.heavy
def test_followers_that_stop_campaigning_violate_any_scenario(monkeypatch):
    hold_timer(monkeypatch, lambda raft: raft.commit > 0)
    code, out, _ = run("short-stale-log", "--json")
    assert (code, json.loads(out)["scenarios"][0]["broken"]) == (1, "a-majority-is-enough")


@pytest.mark.heavy
def test_they_violate_a_users_scenario_too(own_scenario, monkeypatch):
    def exit(machine, *arguments, exit=FakeMachine.exit):
        deaths.append(machine)
        exit(machine, *arguments)

    deaths = []
    monkeypatch.setattr(FakeMachine, "exit", exit)
    hold_timer(monkeypatch, lambda raft: any(machine.pid is None for machine in deaths))
    code, out, err = run(own_scenario, "--json", "--failover-timeout=8")
    assert out, err
    verdict = json.loads(out)
    assert (code, verdict["scenarios"][0]["broken"]) == (1, "a-majority-is-enough")
    assert {each["name"]: each["outcome"] for each in verdict["promises"]}["failover"] == "violated"


@pytest.mark.heavy
def test_a_server_that_elects_only_on_demand_passes(own_scenario, monkeypatch):
    def request(raft, request, respond, original=LibraryRaft.request):
        if request["op"] not in ("status", "log"):
            raft.asked_s = raft.now()
        return original(raft, request, respond)

    monkeypatch.setattr(LibraryRaft, "request", request)
    hold_timer(monkeypatch, lambda raft: raft.term and raft.now() > getattr(raft, "asked_s", 0) + 1)
    assert play(own_scenario, 1, "none", (3, [], [])).outcome is Ending.PASSED

    async def old_leader_is_asked(stage):
        leader = await stage.commit()
        await stage.connect(stage.others(leader))
        return Witness(await stage.commit(leader), "it committed alone")

    monkeypatch.setitem(SCENARIOS, own_scenario, scenario()(old_leader_is_asked)._replace(name=own_scenario))
    assert play(own_scenario, 1, "none", (3, [], [])).outcome is Ending.NOT_REACHED


@pytest.mark.heavy
def test_a_cleared_vote_is_provoked_in_spite_of_pre_vote():
    played = play("candidate-after-append", 1, "append-clears-vote", (3, ["pre-vote", "sticky"], []))
    assert played.outcome is Ending.VIOLATED, played.text


@pytest.mark.heavy
def test_a_vote_that_polls_show_and_that_an_append_clears_is_a_violation():
    played = play("candidate-after-append", 1, "append-clears-vote", (3, ["first-entry"], []))
    assert (played.outcome, played.broken) == (Ending.VIOLATED, "votes-are-final")


SUSPICIOUS = {"mistake": "append-clears-vote", "variations": ["first-entry", "late-vote-status"]}
"""No poll shows the vote before it is cleared."""


@pytest.mark.heavy
def test_a_suspicion_makes_the_command_unknown():
    code, out, err = run("healthy-cluster-commits,candidate-after-append", **SUSPICIOUS)
    assert (code, "! candidate-after-append suspected" in err) == (2, True)
    assert 'Suspicion candidate-after-append: "One vote per term"' in " ".join(out.split())
    assert "add one-vote-a-term to not_promised" in " ".join(out.split())


@pytest.mark.heavy
@pytest.mark.parametrize("option", ["--not-promised=one-vote-a-term", "--expected=one-vote-a-term"])
def test_withdrawing_or_expecting_its_rule_settles_a_suspicion(option):
    assert run("healthy-cluster-commits,candidate-after-append", option, **SUSPICIOUS)[0] == 0


@pytest.mark.heavy
def test_every_rule_that_a_scenario_can_suspect_can_be_withdrawn():
    rules = {rule for scenario in SCENARIOS.values() for rule in scenario.rules} | {"changes-are-kept"}
    code, _, err = run("healthy-cluster-commits", f"--not-promised={','.join(sorted(rules))}")
    assert code != 3, err


@pytest.mark.heavy
def test_a_suspicion_makes_a_night_inconclusive():
    Path("night.toml").write_text(f"""
        [[cell]]
        name = "raft"
        system = "{varied_textbook.__file__}"
        cluster = "local"
        nodes = 3
        scenario = "healthy-cluster-commits,candidate-after-append"
        param = ["mistake=append-clears-vote", "variations=first-entry+late-vote-status"]
        runs = 1
    """)
    code, out, _ = command_output("nightly", "night.toml")
    assert (code, "cell raft has a suspicion" in " ".join(out.split())) == (2, True), out
    assert 'type="suspicion"' in Path("results/nights/latest/junit.xml").read_text()


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("entries_per_s", "stop_s", "outcome"), [(10**6, 0.2, Ending.SUSPECTED), (200, 0, Ending.NOT_REACHED)]
)
def test_a_commit_index_may_pass_through_older_entries_but_not_stop_there(entries_per_s, stop_s, outcome, monkeypatch):
    """The follower gets the old entries together with a new one, so no poll proves that the leader counted them."""

    def status(raft, status=LibraryRaft.status):
        fields = status(raft)
        shown, polled_s = getattr(raft, "shown", (0, 0))
        position = raft.commit
        if raft.role == "leader" and raft.commit - shown > 1 and raft.now() < polled_s + 1:
            end = max((at for at in range(shown, raft.commit) if 0 < (raft.term_at(at) or 0) < raft.term), default=0)
            if end > shown:
                position = min(end, shown + int((raft.now() - polled_s) * entries_per_s))
                raft.stopped_until_s = raft.now() + stop_s
        if raft.now() < getattr(raft, "stopped_until_s", 0) and position == raft.commit:
            position = shown
        raft.shown = position, raft.now() if position != shown or position == raft.commit else polled_s
        return fields | {"commit": position, "applied": position, "hash": None}

    monkeypatch.setattr(LibraryRaft, "status", status)
    played = play("figure-8", 1, "none", (3, ["first-entry", "whole-batch", "no-snapshots", "eager"], []))
    assert played.outcome is outcome, played.text


@pytest.mark.heavy
def test_catch_up_is_not_checked_if_no_node_is_awaited():
    verdict = json.loads(run("healthy-cluster-commits", "--not-promised=replication", "--json")[1])
    [invariants] = (each for each in verdict["promises"] if each["name"] == "raft-invariants")
    assert verdict["scenarios"][0]["rules"] == ["requests-are-served"]
    assert "everybody-catches-up" not in invariants["witness"]["invariants"]


@pytest.mark.heavy
@pytest.mark.parametrize("left_out", ["", "last_term", "last_term last_index"])
def test_a_term_that_the_log_has_too_shows_nothing_about_its_persistence(left_out):
    combinations = ((3, variations, [*left_out.split()]) for variations in (["first-entry"], []))
    with_entry, without = (play("crash-after-election", 1, "none", each).outcome for each in combinations)
    assert (with_entry, without) == (Ending.NOT_REACHED, Ending.PASSED)


@pytest.mark.heavy
def test_a_pre_vote_that_ignores_the_logs_is_no_suspicion_unless_the_vote_does_too(monkeypatch):
    combination = 3, ["pre-vote", "sticky", "eager", "retransmits"], []
    assert play("short-log-campaigns", 701, "vote-without-log-check", combination).outcome is Ending.VIOLATED

    def is_fit(raft, message, is_fit=LibraryRaft._is_fit):
        return message["kind"] == "pre_vote" or is_fit(raft, message)

    monkeypatch.setattr(LibraryRaft, "_is_fit", is_fit)
    assert play("short-log-campaigns", 701, "none", combination).outcome is Ending.NOT_REACHED
