"""Variants and tries, and the scenarios that play boundaries, errors, kept votes and old evidence."""

import asyncio
import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftstorm import scenarios
from raftstorm.checkers.raft.scenario_log import Ending
from raftstorm.harness.scenarios import families
from raftstorm.harness.scenarios.catalog import SCENARIOS
from raftstorm.harness.world.load_meter import LoadMeter
from raftstorm.scenarios import LostRace, NotReached, Witness, scenario
from tests.command import command_output
from tests.harness.scenarios.matrix import options, play
from tests.harness.scenarios.member_matrix import MEMBER_CLAIMS
from tests.harness.scenarios.virtual_textbook import Disks
from tests.sampling import slow_after

pytestmark = pytest.mark.usefixtures("textbook")
PLAIN = 3, ["eager"], []
TRIGGERS = [
    ("read-follows-waiting-read", "read-joins-round", ""),
    ("follower-meets-snapshot", "heartbeats-at-snapshot", "one entry short"),
    ("candidate-meets-snapshot", "campaign-with-term-zero", "no entry after it"),
    ("vote-survives-snapshot", "install-clears-vote", ""),
    ("vote-survives-snapshot", "install-resets-term", ""),
    ("error-at-each-install-step", "failed-install-is-final", ""),
    ("earlier-term-confirms-read", "old-term-confirms-read", ""),
    ("change-meets-snapshot", "snapshot-lacks-own-change", "at its end"),
    ("leader-leaves-last-voter", "one-voter-reads-locally", ""),
]


def play_steps(monkeypatch, steps, combination=PLAIN, **declared):
    monkeypatch.setitem(SCENARIOS, "steps", scenario(**declared)(steps)._replace(family="test"))
    return play("steps", 1, "none", combination)


@pytest.mark.heavy
def test_each_variant_takes_the_tries_until_it_is_reached(monkeypatch):
    async def steps(stage, offset, share):
        calls.append((offset, share))
        if share < offset:
            raise NotReached("too short")
        return Witness(await stage.elect(), "it happened")

    calls = []
    variants = {"at": {"offset": 0}, "above": {"offset": 1}}
    played = play_steps(monkeypatch, steps, variants=variants, tries={"share": (0, 1)})
    assert calls == [(0, 0), (1, 0), (1, 1)]
    assert played.line() == "✓ steps passed: it happened. Variants reached: at; above"


@pytest.mark.heavy
def test_a_scenario_does_not_pass_without_one_of_its_variants(monkeypatch):
    async def steps(stage, offset):
        if not offset:
            raise NotReached("it cannot happen", is_final=True, advice="Do nothing.")
        return Witness(await stage.elect(), "it happened")

    played = play_steps(monkeypatch, steps, variants={str(each): {"offset": each} for each in (-1, 0, 1)})
    line = '? steps not reached in its variant "0": it cannot happen. Variants reached: -1; 1. Do nothing.'
    assert played.line() == line


@pytest.mark.heavy
def test_a_lost_race_does_not_hide_the_timeout_of_a_later_variant(monkeypatch):
    async def steps(stage, times_out):
        if times_out:
            await stage.wait(lambda: False, "nothing happened", 0.1)
        raise LostRace("it came too late")

    variants = {"race": {"times_out": False}, "timeout": {"times_out": True}}
    played = play_steps(monkeypatch, steps, variants=variants)
    assert (played.variant, played.is_up_to_chance) == ("timeout", False)


@pytest.mark.heavy
def test_one_miss_that_may_be_chance_is_not_final_after_a_lost_race(monkeypatch):
    async def steps(stage, miss):
        if miss:
            raise miss
        return Witness(await stage.elect(), "it happened")

    misses = LostRace("it came too late"), NotReached("it stepped down", is_final=True, may_be_chance=True), None
    assert play_steps(monkeypatch, steps, tries={"miss": misses}).outcome is Ending.PASSED


@pytest.mark.parametrize(
    "declared",
    [{"variants": ["a"]}, {"variants": {"a": 1}}, {"variants": {"a": {"other": 1}}}, {"tries": {"offset": ()}}],
)
def test_arguments_that_do_not_fit_the_steps_are_refused(declared):
    async def steps(stage, offset): ...

    with pytest.raises(TypeError, match=r"variant|tries"):
        scenarios.scenario(**declared)(steps)


def test_no_built_in_scenario_has_a_hidden_parameter():
    files = Path(families.__file__).parent.glob("*.py")
    assert [file.name for file in files if "stage.attempt" in file.read_text()] == []


@pytest.mark.heavy
@pytest.mark.parametrize("case", slow_after(1, TRIGGERS), ids=str)
def test_a_bug_of_a_real_library_shows_in_its_variant(case):
    name, mistake, variant = case
    combination = 3, ["eager", "on-append"] if name in MEMBER_CLAIMS else ["eager"], []
    correct, wrong = (play(name, 1, each, combination) for each in ("none", mistake))
    assert correct.outcome is Ending.PASSED, correct.line()
    assert (wrong.outcome, wrong.variant) == (Ending.VIOLATED, variant), wrong.line()


@pytest.mark.slow
def test_a_finding_states_its_situation_and_cites_every_node():
    arguments = *options(*PLAIN, "heartbeats-at-snapshot"), "--scenario=follower-meets-snapshot", "--seed=1", "--json"
    _, out, summary = command_output("run", *arguments)
    [reproducer] = json.loads(out)["reproducers"]
    report = Path(reproducer).with_name("bug-report.md").read_text()
    purpose = 'in its variant "one entry short", tests "Follower catch-up". A follower returns with a log'
    summary = " ".join(summary.split())
    assert summary.index(purpose) < summary.index("Anomaly")
    assert "was leader in term" in summary.partition("Events")[2]
    assert report.index("A follower returns with a log") < report.index("## Steps")
    assert report.partition("## The last status of each node")[2].partition("##")[0].count("- n") == 3
    assert "time an election" not in report


@pytest.mark.heavy
def test_a_repair_may_take_longer_than_a_step(monkeypatch):
    async def repair(disks, names, repair=Disks.repair):
        await asyncio.sleep(11)
        return await repair(disks, names)

    async def steps(stage):
        follower = stage.others(await stage.elect())[0]
        await stage.undo(await stage.fail_disk(follower, "writes"))
        return Witness(follower, "its disk was repaired")

    monkeypatch.setattr(Disks, "repair", repair)
    played = play_steps(monkeypatch, steps, (3, ["disks"], []))
    assert played.outcome is Ending.PASSED, played.line()


@pytest.mark.heavy
@pytest.mark.parametrize(
    "case",
    slow_after(
        1,
        [
            ("crash-after-vote", "forget-vote"),
            ("late-vote", "count-old-votes"),
            ("vote-after-restart", "vote-without-role-check"),
        ],
    ),
    ids=str,
)
def test_a_server_that_ignores_late_pre_votes_reaches_the_ballot(case):
    name, mistake = case
    combination = 3, ["pre-vote", "prompt-pre-votes", "step-down", "sticky"], []
    correct, wrong = (play(name, 1, each, combination) for each in ("none", mistake))
    assert (correct.outcome, wrong.outcome) == (Ending.PASSED, Ending.VIOLATED), (correct.line(), wrong.line())


@pytest.mark.heavy
@pytest.mark.parametrize("name", ["leader-leaves-last-voter", "last-voter-is-read"])
def test_a_cluster_whose_nodes_return_empty_keeps_several_voters(name):
    played = play(name, 1, "none", (3, ["on-append", "rejoins-empty"], []))
    assert played.text == "needs removed nodes that return with their data"


@pytest.mark.heavy
@pytest.mark.parametrize(("has_races", "attempts"), [(True, 2), (False, 1)])
def test_a_stall_of_the_machine_repeats_only_steps_with_races(monkeypatch, has_races, attempts):
    async def steps(stage):
        calls.append(stage.attempt)
        return Witness(await stage.elect(), "it happened", has_races=has_races)

    def overload_since(meter, since_ns, **limits):
        is_first_look = len(calls) == 1 and not stalls
        stalls.extend([since_ns] * is_first_look)
        return Mock(excuse=str) if is_first_look else None

    calls, stalls = [], []
    monkeypatch.setattr(LoadMeter, "overload_since", overload_since)
    assert (play_steps(monkeypatch, steps).outcome, len(calls)) == (Ending.PASSED, attempts)
