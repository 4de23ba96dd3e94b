"""Each scenario is reached on a correct server, and exposes a bug from polls and the history alone."""

import pytest

from raftstorm.checkers.raft.catalog import INVARIANTS
from raftstorm.checkers.raft.polled_invariants import MEMBER_RULES, PROGRESS_RULES, SCENARIO_RULES
from raftstorm.checkers.raft.scenario_log import Ending
from raftstorm.harness.scenarios.catalog import SCENARIOS
from tests.harness.scenarios.simulated import play
from tests.paths import manual_page
from tests.sampling import sizes

EXPOSES = {
    "short-log-campaigns": ("vote-without-log-check", "Leader completeness"),
    "old-log-campaigns": ("vote-without-log-check", "Leader completeness"),
    "two-candidates": ("vote-twice", "Election safety"),
    "late-vote": ("count-old-votes", "Election quorum"),
    "figure-8": ("commit-old-terms", "Current-term commit rule"),
    "follower-commit-bound": ("commit-past-match", "State machine safety"),
    "new-leader-reads": ("read-before-own-commit", "had been acknowledged"),
    "late-acknowledgement": ("match-from-last-index", "State machine safety"),
    "deposed-leader-is-asked": ("read-without-confirming", "had been acknowledged"),
    "deposed-leader-appends": ("answer-overwritten", "had been acknowledged"),
    "short-stale-log": ("commit-past-match", "Log matching"),
    "long-stale-log": ("apply-before-commit", "Commit before apply"),
    "short-stale-log-gets-snapshot": ("skip-after-snapshot", "Replica state agreement"),
    "long-stale-log-gets-snapshot": ("keep-log-after-snapshot", "State machine safety"),
    "crash-after-vote": ("forget-vote", "Vote persistence"),
    "crash-during-vote": ("ack-before-sync", "Log persistence"),
    "crash-after-acknowledgement": ("ack-before-sync", "Log persistence"),
    "crash-after-commit": ("count-own-before-sync", "Log persistence"),
    "crash-during-append": ("count-follower-before-sync", "Log persistence"),
    "crash-during-snapshot": ("skip-after-snapshot", "Replica state agreement"),
    "crash-around-snapshot": ("skip-after-snapshot", "Replica state agreement"),
    "deposed-during-sync": ("lose-what-replaces-a-write", "Log matching"),
    "minority-commits-nothing": ("answer-on-append", "had been acknowledged"),
    "lagging-follower-is-read": ("ignore-client-index", "after it had already seen log index"),
    "restarted-follower-is-read": ("ignore-client-index", "after it had already seen log index"),
    "follower-is-read-during-snapshot": ("ignore-client-index", "after it had already seen log index"),
    "transfer-to-stalled-node": ("never-give-up-transfer", "Leadership transfer timeout"),
    "snapshot-loses-leader": ("never-send-snapshot", "Follower catch-up"),
    "transfer-loses-leader": ("never-give-up-transfer", "Leadership transfer timeout"),
    "read-after-transfer": ("lease-kept-through-transfer", "had been acknowledged"),
    "frozen-leader-loses-time": ("wall-clock-lease", "had been acknowledged"),
    "cut-off-leader-loses-time": ("wall-clock-lease", "had been acknowledged"),
    "voter-restarts-during-lease": ("vote-at-once-after-restart", "had been acknowledged"),
    "leader-clock-jumps-during-lock": ("expiry-by-wall-clock", "a lease lasts at least"),
    "follower-clock-jumps-during-lock": ("expiry-by-wall-clock", "a lease lasts at least"),
    "lock-expires-without-follower": ("expiry-by-clock", "had its release with the token"),
    "retry-after-timeout": ("session-expiry-by-clock", "only once"),
    "snapshot-during-change": ("snapshot-with-newest-members", "Agreement on the members"),
    "snapshot-replaces-change": ("keep-members-through-snapshot", "Agreement on the members"),
    "removal-loses-leader": ("deny-what-may-come", "certainly failed"),
}


QUICK = (
    "healthy-cluster-commits",
    "minority-commits-nothing",
    "short-log-campaigns",
    "figure-8",
    "new-leader-reads",
    "deposed-leader-is-asked",
    "short-stale-log",
    "crash-after-vote",
    "crash-during-append",
    "crash-around-snapshot",
    "lagging-follower-is-read",
    "transfer-during-writes",
    "frozen-leader-loses-time",
    "leader-cannot-store",
    "promoted-node-votes",
)
"""One or two of each family are in the default tests."""
NEVER_PASS = {
    "crash-after-election": "had an entry of term",
    "late-response-to-read": "stepped down before",
    "follower-commit-bound": "never backed up so far",
    "short-stale-log-gets-snapshot": "needs delete()",
    "stale-log-follows-snapshot": "is known to cover entry",
    "candidate-meets-snapshot": "is known to cover entry",
    "node-is-added-while-down": "did not make",
    **{name: "needs real nodes" for name, each in SCENARIOS.items() if "real nodes" in each.needs},
    "slow-clock-leads": "needs --drift",
}
"""Such a scenario may expose a bug of this node all the same."""
SEEDS = {
    "late-response-to-read": 2,
    "crash-during-vote": 3,
    "crash-after-acknowledgement": 3,
    "deposed-during-sync": 2,
    "removed-node-confirms-read": 2,
    "voter-restarts-during-lease": 2,
}
"""For these, the seed decides whether the scenario is reached, or which rule its bug violates first."""


@pytest.mark.parametrize("scenario", [pytest.param(x, marks=[pytest.mark.heavy] * (x not in QUICK)) for x in SCENARIOS])
def test_it_is_reached_on_the_correct_node_and_exposes_a_bug(scenario):
    nodes = 5 if "five nodes" in SCENARIOS[scenario].needs or scenario == "promoted-node-campaigns" else 3
    seed = SEEDS.get(scenario, 1)
    [correct] = play(scenario, nodes=nodes, seed=seed)
    assert NEVER_PASS[scenario] in correct.text if scenario in NEVER_PASS else correct.witness, correct.text
    if scenario in EXPOSES:
        bug, text = EXPOSES[scenario]
        [wrong] = play(scenario, nodes=nodes, seed=seed, bug=bug)
        assert wrong.outcome is Ending.VIOLATED
        assert text in wrong.text


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("scenario", "bug"),
    [
        ("crash-after-vote", "forget-term"),
        ("long-stale-log", "no-previous-check"),
        ("crash-after-commit", "never-sync"),
        ("two-changes-at-once", "two-changes-at-once"),
        ("removed-node-keeps-running", "count-removed"),
        ("learner-gets-entry", "count-learners"),
        ("change-survives-restart", "restart-with-old-members"),
        ("promoted-node-votes", "learners-ignore-candidates"),
    ],
)
def test_it_exposes_a_further_bug(scenario, bug):
    assert [each.outcome for each in play(scenario, bug=bug)] == [Ending.VIOLATED]


@pytest.mark.heavy
@sizes("seeds", 1, slow=15)
@pytest.mark.parametrize("nodes", [3, 5])
def test_the_correct_node_passes_one_after_another(nodes, seeds):
    plays = [each for seed in range(seeds) for each in play("all", nodes=nodes, seed=seed)]
    assert [each.line() for each in plays if each.outcome in (Ending.VIOLATED, Ending.NOT_PLAYED)] == []
    assert sum(each.outcome is Ending.PASSED for each in plays) > 0.85 * (len(plays) - seeds * len(NEVER_PASS))


def test_the_manual_has_every_scenario_and_rule():
    manual = manual_page("scenarios.md").read_text()
    for scenario in SCENARIOS.values():
        [row] = [line for line in manual.splitlines() if line.startswith(f"| `{scenario.name}` |")]
        assert f"| {'; '.join(INVARIANTS[rule].title for rule in scenario.rules)} |" in row
        assert f"`{scenario.family}`" in manual[: manual.index(row)].rpartition("\n#")[2], scenario.name
    rules = *SCENARIO_RULES, *PROGRESS_RULES, *MEMBER_RULES
    assert all(f"| {INVARIANTS[rule].title} | `{rule}` |" in manual for rule in rules)
