"""A scenario passes only if its rule could have failed, and a fix is confirmed only by such evidence."""

import json
import re
from random import Random

import pytest

from raftstorm.checkers.raft.scenario_log import Ending
from raftstorm.harness.scenarios.catalog import SCENARIOS
from raftstorm.harness.scenarios.player import ScenarioPlayer
from tests.command import command_output
from tests.harness.scenarios.matrix import CLAIMS, options, play, sample
from tests.harness.scenarios.varied_raft import NO_OP, VariedRaft
from tests.harness.scenarios.virtual_textbook import Links
from tests.sampling import slow_after

pytestmark = pytest.mark.usefixtures("textbook")
RESTING_ON_CUTS = [
    "short-log-campaigns",
    "minority-commits-nothing",
    "short-stale-log",
    "old-log-campaigns",
    "late-vote",
    "figure-8",
    "follower-commit-bound",
    "late-response-to-read",
    "long-stale-log",
    "long-stale-log-gets-snapshot",
    "crash-after-vote",
    "crash-during-truncation",
    "crash-around-snapshot",
]
PAIRS = [(scenario, mistake) for scenario, mistakes in CLAIMS.items() for mistake in mistakes]
CASES = [(*each, seed) for seed in range(100, 104) for each in Random(seed).sample(PAIRS, len(PAIRS))]


@pytest.mark.heavy
@pytest.mark.parametrize("case", slow_after(3, CASES), ids=str)
def test_no_variation_passes_a_mistake_or_is_accused_without_it(case):
    scenario, mistake, seed = case
    assert play(scenario, seed, mistake).outcome is not Ending.PASSED, sample(scenario, seed)
    assert play(scenario, seed).outcome not in (Ending.VIOLATED, Ending.SUSPECTED), sample(scenario, seed)


@pytest.mark.parametrize("scenario", ["crash-after-commit", "deposed-leader-is-asked"])
def test_a_small_sample_of_the_matrix(scenario):
    assert [play(scenario, 1, each).outcome for each in ("none", *CLAIMS[scenario])] == [Ending.PASSED, Ending.VIOLATED]


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("scenario", "mistake", "variations", "left_out"),
    [
        ("two-candidates", "vote-twice", "sticky step-down first-entry", ""),
        ("candidate-after-append", "append-clears-vote", "", "vote"),
        ("crash-after-vote", "forget-term", "first-entry slow-crash eager", ""),
        ("crash-after-vote", "forget-vote", "", "vote"),
        ("late-vote", "count-old-votes", "pre-vote sticky step-down first-entry eager", "vote"),
        ("figure-8", "commit-old-terms", "first-entry no-log", ""),
        ("follower-commit-bound", "commit-without-bound", "batch-of-one back-up-by-term no-snapshots eager", ""),
        ("late-response-to-read", "late-response-confirms-read", "first-entry heartbeat-reads", ""),
        ("crash-around-truncation", "replaced-entries-return", "", ""),
        ("crash-around-snapshot", "forget-snapshot", "", ""),
        ("new-leader-reads", "read-before-own-commit", "first-entry heartbeat-reads whole-batch eager", ""),
        ("crash-after-commit", "never-sync", "pre-vote retransmits", "last_index"),
        ("long-stale-log-gets-snapshot", "keep-log-after-snapshot", "retransmits", ""),
        ("deposed-leader-appends", "accept-old-appends", "batch-of-one eager retransmits", ""),
        ("late-acknowledgement", "keep-match", "eager", ""),
        ("leader-dies-after-pre-votes", "one-pre-vote-a-term", "step-down", ""),
        ("stale-log-follows-snapshot", "previous-only-in-log", "eager", ""),
        ("stale-log-follows-snapshot", "previous-only-in-log", "eager", "snapshot_index"),
        ("frozen-leader-loses-time", "lease-on-wall-clock", "leases", ""),
        ("cut-off-leader-loses-time", "lease-on-wall-clock", "leases pre-vote step-down", ""),
        ("late-response-to-read", "lease-from-response", "leases", ""),
        ("slow-responses-then-cut", "lease-from-response", "leases pre-vote step-down", ""),
        ("slow-clock-leads", "lease-ignores-drift", "leases step-down", ""),
        ("campaign-during-lease", "voters-ignore-lease", "leases pre-vote", ""),
        ("voter-clock-jumps", "voter-on-wall-clock", "leases pre-vote", ""),
        ("voter-restarts-during-lease", "voter-forgets-lease", "leases pre-vote", ""),
        ("read-after-transfer", "lease-kept-through-transfer", "leases", ""),
        ("follower-clock-jumps-during-lock", "lock-on-wall-clock", "", ""),
        ("lock-expires-without-follower", "lock-expires-locally", "pre-vote", ""),
    ],
)
def test_a_scenario_passes_the_correct_server_and_exposes_its_mistake(scenario, mistake, variations, left_out):
    combination = 5 if scenario == "late-acknowledgement" else 3, variations.split(), left_out.split()
    correct, wrong = (play(scenario, 1, each, combination) for each in ("none", mistake))
    assert (correct.outcome, wrong.outcome) == (Ending.PASSED, Ending.VIOLATED), (correct.text, wrong.text)
    untestable = ["votes-are-final"] if "vote" in left_out.split() else []
    assert correct.rules == [rule for rule in SCENARIOS[scenario].rules if rule not in untestable]


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("scenario", "variations", "left_out", "text"),
    [
        ("transfer-loses-leader", "no-transfer", "", "404 Not Found"),
        ("crash-around-snapshot", "no-log", "snapshot_index", "404 Not Found"),
        ("crash-after-vote", "pre-vote", "vote", "needs vote"),
    ],
)
def test_a_scenario_says_what_kept_its_rule_from_being_checked(scenario, variations, left_out, text):
    played = play(scenario, 1, "none", (3, variations.split(), left_out.split()))
    assert (played.outcome, played.is_unsupported, text in played.text) == (Ending.NOT_REACHED, True, True), played.text


@pytest.mark.heavy
@pytest.mark.parametrize("scenario", slow_after(3, RESTING_ON_CUTS))
def test_a_cut_without_effect_is_no_witness(scenario, monkeypatch):
    """The fault is reported as verified, so only the scenario's own requirements can notice."""

    async def prepare(player, *arguments, prepare=ScenarioPlayer._prepare, **named):
        await prepare(player, *arguments, **named)
        monkeypatch.setattr(Links, "cut", lambda links, fault, cut: links.impair(fault, []))

    monkeypatch.setattr(ScenarioPlayer, "_prepare", prepare)
    played = play(scenario, 1, "none", (3, ["eager"], []))
    assert played.outcome is not Ending.PASSED, played.text


@pytest.mark.heavy
def test_a_snapshot_that_a_committed_entry_follows_is_no_witness(monkeypatch):
    """The leaders then share an entry that is in the log, so the mistake cannot show."""

    def apply(raft, apply=VariedRaft.apply):
        base = raft.base
        apply(raft)
        if raft.role == "leader" and raft.base > base:
            raft.store(entries=[[raft.term, NO_OP]])

    monkeypatch.setattr(VariedRaft, "apply", apply)
    played = play("stale-log-follows-snapshot", 1, "previous-only-in-log", (3, ["eager"], []))
    assert played.outcome is Ending.NOT_REACHED, played.text


@pytest.mark.heavy
def test_no_attempt_passes_after_one_that_looked_wrong(monkeypatch):
    def recover(raft, records, torn, recover=VariedRaft._recover_wrongly):
        if records and not restarts.setdefault("was_wrong", False):
            restarts["was_wrong"] = True
            recover(raft, records, torn)

    restarts = {}
    monkeypatch.setattr(VariedRaft, "_recover_wrongly", recover)
    played = play("crash-around-truncation", 1, "replaced-entries-return", (3, ["no-log", "no-snapshots"], []))
    assert (played.outcome, played.suspected) == (Ending.SUSPECTED, "what-is-durable-stays"), played.text


def run(scenario, mistake, variations=(), left_out=(), nodes=3):
    arguments = options(nodes, variations, left_out, mistake)
    return json.loads(command_output("run", *arguments, f"--scenario={scenario}", "--seed=1", "--json")[1])


def held(verdict):
    return next(each for each in verdict["promises"] if each["name"] == "raft-invariants")["witness"]["invariants"]


@pytest.mark.heavy
def test_only_a_scenario_that_passes_holds_its_rule():
    assert "own-term-is-counted" in held(run("figure-8", "none"))
    assert "own-term-is-counted" not in held(run("figure-8,short-stale-log", "none", ["first-entry", "whole-batch"]))


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("scenario", "mistake", "change"),
    [
        ("transfer-loses-leader", "never-give-up-transfer", "variations=no-transfer"),
        ("crash-after-vote", "forget-vote", "left_out=vote"),
        pytest.param("crash-around-snapshot", "forget-snapshot", "variations=no-snapshots", marks=pytest.mark.slow),
        pytest.param("figure-8", "commit-old-terms", "variations=first-entry+whole-batch", marks=pytest.mark.slow),
    ],
)
def test_a_bug_is_not_gone_because_it_can_no_longer_show(scenario, mistake, change):
    [reproducer] = run(scenario, mistake)["reproducers"]
    code, out, _ = command_output("run", reproducer, f"--param={change}")
    assert (code != 0, "Gone:" in out) == (True, False), out


@pytest.mark.heavy
def test_a_fix_is_confirmed_by_a_scenario_that_cannot_pass_on_this_server():
    [reproducer] = run("crash-after-vote", "forget-term", ["pre-vote"], ["vote"])["reproducers"]
    code, out, _ = command_output("run", reproducer, "--param=mistake=none")
    assert (code, "Gone:" in out) == (0, True), out


@pytest.mark.heavy
def test_the_summary_names_the_scenarios_that_need_five_nodes():
    out = command_output("run", *options(3, [], [], "none"), "--scenario=figure-8,late-acknowledgement", "--jobs=1")[1]
    assert "late-acknowledgement needs five nodes. Add nodes" in " ".join(out.split())


@pytest.mark.heavy
def test_a_system_without_clock_faults_or_locks_is_told_what_it_lacks():
    plays = run("healthy-cluster-commits,frozen-leader-loses-time,lock-expires-without-follower", "none")["scenarios"]
    assert [each["outcome"] for each in plays] == ["passed", "not reached", "not reached"]
    assert [each["text"] for each in plays[1:]] == ["needs clock faults", "needs the workload leases"]
    assert [each["lacks"][0]["remedy"] for each in plays[1:]] == [each["advice"] for each in plays[1:]]


@pytest.mark.heavy
def test_a_line_has_the_kills_that_the_verbs_have_added():
    """This leader never steps down, so its term is ended with a restart."""
    assert "The scenario killed n" in play("figure-8", 1, "none", (3, ["pre-vote"], [])).text


@pytest.mark.heavy
def test_a_line_counts_the_requests_for_a_transfer_that_failed(monkeypatch):
    def request(raft, sent, respond, request=VariedRaft.request):
        if sent["op"] == "transfer" and len(refused) < 4:
            refused.append(sent)
            return respond({"error": "busy"})
        return request(raft, sent, respond)

    refused = []
    monkeypatch.setattr(VariedRaft, "request", request)
    played = play("transfer-during-writes", 1, "none", (3, [], []))
    errors = int(re.search(r"requests for a transfer, of which (\d+) returned an error", played.text)[1])
    assert (played.outcome, errors >= 4) == (Ending.PASSED, True), played.text
