"""Plays each scenario on seeded variations of the textbook server, without a mistake and with each that it is for.

    python -m tests.harness.scenarios.matrix SEEDS [SCENARIO ...] [--first 0] [--verbose]

It counts the plays by their outcome: a mistake must not pass, and a correct server is neither violated nor suspected.
"""

import argparse
import contextlib
import tempfile
from collections import Counter
from random import Random
from unittest import mock

import pytest

from raftstorm.checkers.raft.scenario_log import Ending
from raftstorm.harness.scenarios.catalog import SCENARIOS
from raftstorm.harness.scenarios.player import ScenarioPlayer, ScenarioViolated
from tests.command import command_output
from tests.harness.scenarios import lease_raft, lease_textbook, member_textbook, varied_textbook
from tests.harness.scenarios.member_matrix import MEMBER_CLAIMS, MEMBER_REQUIRED, member_options, member_variations
from tests.harness.scenarios.member_raft import WAYS
from tests.harness.scenarios.virtual_textbook import use_textbook_backend, with_failing_disks
from tests.virtual_time import use_virtual_time

LEASE_CLAIMS = {
    "frozen-leader-loses-time": ["lease-on-wall-clock"],
    "cut-off-leader-loses-time": ["lease-on-wall-clock"],
    "slow-responses-then-cut": ["lease-from-response"],
    "slow-clock-leads": ["lease-ignores-drift"],
    "campaign-during-lease": ["voters-ignore-lease"],
    "voter-clock-jumps": ["voter-on-wall-clock"],
    "voter-restarts-during-lease": ["voter-forgets-lease"],
    "leader-clock-jumps-during-lock": ["lock-on-wall-clock"],
    "follower-clock-jumps-during-lock": ["lock-on-wall-clock"],
    "lock-expires-without-follower": ["lock-expires-locally"],
}
WITH_CLOCKS = (*LEASE_CLAIMS, "deposed-leader-is-asked", "late-response-to-read", "read-after-transfer")
"""These are played on a server that may have a lease."""
CLAIMS = {
    "healthy-cluster-commits": ["ignore-acks"],
    "each-majority-commits": ["needs-every-vote", "needs-every-copy"],
    "minority-commits-nothing": ["commit-alone"],
    "leader-stays": ["no-heartbeats", "entries-keep-timer"],
    "short-log-campaigns": ["vote-without-log-check"],
    "old-log-campaigns": ["vote-without-log-check", "vote-by-length"],
    "two-candidates": ["vote-twice"],
    "candidate-after-append": ["append-clears-vote"],
    "late-vote": ["count-old-votes"],
    "leader-dies-after-pre-votes": ["one-pre-vote-a-term"],
    "figure-8": ["commit-old-terms"],
    "follower-commit-bound": ["commit-past-match", "commit-without-bound"],
    "new-leader-reads": ["read-before-own-commit"],
    "late-acknowledgement": ["keep-match", "count-old-acks", "commit-alone"],
    "deposed-leader-is-asked": ["local-reads"],
    "late-response-to-read": ["late-response-confirms-read", "local-reads", "lease-from-response"],
    "read-follows-waiting-read": ["read-joins-round"],
    "earlier-term-confirms-read": ["old-term-confirms-read"],
    "follower-meets-snapshot": ["heartbeats-at-snapshot"],
    "candidate-meets-snapshot": ["campaign-with-term-zero"],
    "vote-survives-snapshot": ["install-clears-vote", "install-resets-term"],
    "vote-survives-compaction": ["compaction-drops-vote"],
    "deposed-leader-appends": ["accept-old-appends"],
    "short-stale-log": ["keep-conflicts", "answer-on-append"],
    "long-stale-log": ["no-previous-check", "apply-before-commit"],
    "short-stale-log-gets-snapshot": ["merge-snapshot"],
    "long-stale-log-gets-snapshot": ["keep-log-after-snapshot"],
    "stale-log-follows-snapshot": ["previous-only-in-log"],
    "crash-after-vote": ["forget-term", "forget-vote"],
    "crash-after-election": ["candidate-stores-nothing"],
    "crash-during-vote": ["rewrite-term"],
    "crash-after-acknowledgement": ["never-sync"],
    "crash-after-commit": ["never-sync"],
    "crash-during-append": ["ack-before-sync"],
    "crash-during-truncation": ["rewrite-log"],
    "crash-around-truncation": ["replaced-entries-return"],
    "crash-during-snapshot": ["discard-log-first"],
    "crash-around-snapshot": ["forget-snapshot"],
    "snapshot-loses-leader": ["never-send-snapshot"],
    "transfer-loses-leader": ["never-give-up-transfer", "keep-transfer"],
    "lagging-follower-is-read": ["follower-reads-locally", "follower-reads-before-apply"],
    "restarted-follower-is-read": ["read-locally-after-restart"],
    "follower-is-read-during-snapshot": ["read-locally-during-install"],
    "forwarded-write-loses-leader": ["forward-again", "forward-after-timeout", "deny-forwarded"],
    "transfer-during-writes": ["deny-at-transfer"],
    "read-after-transfer": ["lease-kept-through-transfer"],
    "transfer-to-lagging-node": ["transfer-before-catch-up"],
    "transfer-to-stalled-node": ["wait-for-target"],
    "late-append": ["cut-at-every-append"],
    "late-append-below-snapshot": ["append-below-snapshot"],
    "late-snapshot": ["install-old-snapshot"],
    "late-rejection": ["rejection-below-match"],
    "acknowledgement-after-restart": ["ack-without-role-check"],
    "vote-after-restart": ["vote-without-role-check"],
    "crash-at-each-install-step": ["unfinished-install"],
    "crash-at-each-compaction-step": ["unfinished-compaction"],
    "crash-at-each-truncation-step": ["unfinished-truncation"],
    "crash-at-each-vote-step": ["unfinished-vote"],
    "error-at-each-install-step": ["failed-install-is-final"],
    "error-at-each-compaction-step": ["gap-after-disk-error"],
    "error-at-each-truncation-step": ["stuck-after-disk-error"],
    "error-at-each-vote-step": ["stuck-after-disk-error"],
    "leader-cannot-store": ["leader-ignores-disk-error"],
    "follower-cannot-store": ["follower-ignores-disk-error", "stuck-after-disk-error", "gap-after-disk-error"],
    "voter-cannot-store": ["ignore-failed-vote"],
    "partial-partition-lasts": ["lead-without-quorum"],
    "snapshot-receiver-restarts": ["resume-mid-snapshot"],
    "snapshot-sender-is-lost": ["wait-for-old-sender"],
    **LEASE_CLAIMS,
    **MEMBER_CLAIMS,
}
"""The others need slow disks, sessions or a membership fault, and are tested on the bundled node."""
PROCEDURES = ("install", "compaction", "truncation", "vote")
REQUIRED = {
    "read-before-own-commit": ["heartbeat-reads"],
    "late-response-confirms-read": ["heartbeat-reads"],
    "read-joins-round": ["heartbeat-reads"],
    "old-term-confirms-read": ["heartbeat-reads", "rounds-by-term"],
    "failed-install-is-final": ["outlives-failed-install"],
    "follower-reads-before-apply": ["forwards", "slow-apply"],
    "forwarded-write-loses-leader": ["forwards"],
    "install-old-snapshot": ["whole-snapshot"],
    "lead-without-quorum": ["pre-vote", "sticky", "step-down", "promises-failover"],
    **{f"crash-at-each-{name}-step": ["several-files"] for name in PROCEDURES},
    **{f"error-at-each-{name}-step": ["several-files", "disks"] for name in PROCEDURES},
    "leader-dies-after-pre-votes": ["pre-vote"],
    **{f"{role}-cannot-store": ["disks"] for role in ("leader", "follower", "voter")},
    **{mistake: ["leases"] for mistake in lease_raft.MISTAKES if not mistake.startswith("lock")},
    "slow-clock-leads": ["drift"],
    "voter-clock-jumps": ["long-timeouts"],
    "voter-restarts-during-lease": ["long-timeouts"],
    **MEMBER_REQUIRED,
}
"""The variations without which a scenario cannot be played, or a mistake cannot be made."""
HARMLESS = {"entries-keep-timer": "pre-vote"}
"""The variation with which a mistake does no harm. Here, an append overtakes each pre-vote, and the leader stays."""
CHOICES = {
    **dict.fromkeys(("first-entry", "pre-vote", "sticky", "step-down", "heartbeat-reads", "eager"), 0.5),
    **dict.fromkeys(("no-snapshots", "late-status", "slow-crash", "no-log"), 0.3),
}
ALTERNATIVES = (
    ("batch-of-one", "whole-batch", "batch-of-50"),
    ("back-up-by-entry", "back-up-by-term", "back-up-by-20"),
)
OPTIONAL = ("vote", "last_index", "last_term", "hash", "snapshot_index")


class _Played(BaseException):
    """Ends the run, whose further phases would take most of the time."""


def sample(scenario, seed):
    """Returns the number of nodes, the variations, and the fields that the client leaves out."""
    rng = Random(f"{scenario} {seed}")
    variations = [name for name, share in CHOICES.items() if rng.random() < share] + [*map(rng.choice, ALTERNATIVES)]
    left_out = [name for name in (*OPTIONAL, rng.choice(("commit", "applied"))) if rng.random() < 0.25]
    variations += ["retransmits"] * (seed % 2)
    needs_five = scenario in SCENARIOS and "five nodes" in SCENARIOS[scenario].needs
    nodes = 5 if needs_five or rng.random() < 0.3 else 3
    variations += [name for name in ("forwards", "one-connection") if rng.random() < 0.25]
    variations += member_variations(rng) if scenario in MEMBER_CLAIMS else []
    if scenario in WITH_CLOCKS and rng.random() < 0.6:
        variations.append("leases")
    variations += [
        name for name in ("prompt-pre-votes", "rounds-by-term", "outlives-failed-install") if rng.random() < 0.3
    ]
    return nodes, variations, left_out


def options(nodes, variations, left_out, mistake):
    variations = [*variations, *(name for each in mistake.split("+") for name in REQUIRED.get(each, ()))]
    variations = [name for name in variations if name != HARMLESS.get(mistake)]
    variations, member_settings = member_options(variations)
    system = member_textbook if {*variations} & {*WAYS} else varied_textbook
    if "clocks" in variations:
        system = lease_textbook
    parameters = {
        "variations": "+".join(variations) or "none",
        "left_out": "+".join(left_out) or "nothing",
        "mistake": mistake,
    }
    settings = [f"--param={name}={value}" for name, value in parameters.items()]
    settings += ["--failover-timeout=5"] * ("promises-failover" in variations)
    settings += ["--not-promised=half-cannot-commit"] * ("states-half-commits" in variations)
    return [f"--system={system.__file__}", "--cluster=local", f"--nodes={nodes}", *settings, *member_settings]


def play(scenario, seed, mistake="none", combination=None):
    async def play_and_end(player, plays, play=ScenarioPlayer.play):
        with contextlib.suppress(ScenarioViolated):
            await play(player, plays)
        played.extend(plays)
        raise _Played

    played, (nodes, variations, left_out) = [], combination or sample(scenario, seed)
    variations = [*variations, *REQUIRED.get(scenario, ())]
    clocks = contextlib.nullcontext()
    if scenario in WITH_CLOCKS:
        variations.append("clocks")
        clocks = lease_textbook.with_clocks(drift="drift" in variations)
    arguments = options(nodes, variations, left_out, mistake)
    disks = with_failing_disks() if "disks" in variations else contextlib.nullcontext()
    members = member_textbook.with_member_changes() if scenario in MEMBER_CLAIMS else contextlib.nullcontext()
    with mock.patch.object(ScenarioPlayer, "play", play_and_end), disks, members, clocks, contextlib.suppress(_Played):
        raise AssertionError(command_output("run", *arguments, f"--scenario={scenario}", f"--seed={seed}", "--runs=1"))
    return played[0]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seeds", type=int)
    parser.add_argument("scenarios", nargs="*")
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--verbose", action="store_true", help="print each play that is not as it should be")
    given, patches, totals = parser.parse_intermixed_args(), pytest.MonkeyPatch(), Counter()
    use_virtual_time(patches)
    use_textbook_backend(patches)
    for scenario in given.scenarios or [name for name in CLAIMS if name in SCENARIOS]:
        counts = Counter()
        for seed in range(given.first, given.first + given.seeds):
            for mistake in ("none", *CLAIMS[scenario]):
                with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
                    result = play(scenario, seed, mistake)
                outcome = "unsupported" if result.is_unsupported else result.outcome.value
                assert not result.has_error, result.line()
                counts["correct" if mistake == "none" else "mistake", outcome] += 1
                expected = Ending.PASSED if mistake == "none" else Ending.VIOLATED
                if given.verbose and outcome not in (expected, "unsupported"):
                    nodes, variations, left_out = sample(scenario, seed)
                    print(f"  {seed} {mistake} {nodes} {' '.join(variations)} -{','.join(left_out)}: {result.line()}")
        print(f"{scenario}: {_describe(counts)}", flush=True)
        totals += counts
    print(f"all: {_describe(totals)}")


def _describe(counts):
    return "; ".join(f"{server} {outcome} {count}" for (server, outcome), count in sorted(counts.items()))


if __name__ == "__main__":
    main()
