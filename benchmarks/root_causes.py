"""Measures how often the reported root cause names the invariant that a deliberate bug violates.

    python -m benchmarks.root_causes [BUG...] [--seed 1] [--runs 40] [--store DIR] [--withhold-traces]

For each bug it simulates runs until one is invalid, alternating between the bug's own options and those of `bugs hunt`,
and matches the cause's text. Bugs that violate the same invariant count as one; if a bug violates two, either is
accepted. It exits with 1 if a cause names a wrong invariant, or fewer than 90% of the invariants are named.

With --withhold-traces, only anomalies that clients saw are analysed, from the history and status polls. Then no
invariant needs to be named, but a wrong one still fails, as does a claim about a leader that the traces refute.

The expectations follow the cited sections of the Raft paper and Ongaro's dissertation, not raftstorm's output. Both
tables (invariants per bug, and phrases per invariant) are model-labelled. --store keeps the runs, and
analyses them again instead of simulating.
"""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Any, Final, NamedTuple
from unittest.mock import patch

import msgspec
from tabulate import tabulate

from raftstorm.checkers.history import decode
from raftstorm.checkers.raft.catalog import INVARIANTS
from raftstorm.harness.batch.simulation_task import DEFAULTS
from raftstorm.harness.run.in_memory_check import traces_of, verdict_in_memory
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.simulation import safety
from raftstorm.harness.simulation.simulate import simulate
from raftstorm.node_image.bugs import BUGS
from raftstorm.results.analysis.cause.disruptions import NEAR_NS
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.verdict_json import find_causes
from raftstorm.results.storage.claims import Cause
from raftstorm.results.storage.run_info import decode_run
from raftstorm.results.storage.stored_verdict import decode_verdict

TARGET: Final = 0.9
NUMBERS: Final[Mapping[str, type]] = {"keys": int, "nemesis-interval": float, "drift": float, "drift-bound": float}


def _any_of(*alternatives: str) -> str:
    """Joins patterns. An invariant's id stands for its statement in the catalogue."""
    return "|".join(re.escape(INVARIANTS[each].text) if each in INVARIANTS else each for each in alternatives)


PATTERNS: Final[Mapping[str, str]] = {
    "persistent votes": _any_of("terms-are-kept", "votes-are-kept"),
    "durable before sent": _any_of(
        "votes-are-durable-first", "entries-are-durable-first", "leaders-count-what-is-durable"
    ),
    "up-to-date logs are elected": _any_of("voters-compare-logs", r"though its own log went up to"),
    "one vote": _any_of("one-vote-a-term", r"and then for \w+ in term"),
    "elected by a majority": _any_of("elected-by-a-quorum", r"though of \d+ voters"),
    "previous entry": _any_of("previous-entries-match"),
    "only conflicts are cut": _any_of("only-conflicts-are-cut"),
    "what matches": _any_of("matches-are-true"),
    "log matching": _any_of("logs-match"),
    "snapshot replaces another log": _any_of("snapshots-replace-other-logs"),
    "own term is counted": _any_of("own-term-is-counted"),
    "responses wait for the commit": _any_of("answers-wait-for-commit", r"it knew only [\d,]+ to be committed"),
    "a response matches its entry": _any_of("answers-are-of-the-own-entry", r"were both acknowledged as entry"),
    "commit only what one has": _any_of("commits-follow-the-match"),
    "apply what is committed": _any_of("only-committed-is-applied"),
    "reads are confirmed": _any_of("reads-are-confirmed", r"still (answered|let) .*as the leader of term"),
    "reads wait for an own commit": _any_of("reads-wait-for-a-commit", r"before it knew .*committed"),
    "leases end in time": _any_of("leases-end-in-time"),
    "leases end with a transfer": _any_of("leases-end-with-a-transfer"),
    "a client's index": _any_of("clients-never-go-back", r"though the client had asked for"),
    "a read's index": _any_of("reads-tell-their-index", r"and reported that it had applied"),
    "sessions": _any_of("retries-take-effect-once", r"took effect .*(times|twice|again)", "sessions-are-state"),
    "every entry is applied": _any_of("every-entry-is-applied"),
    "a snapshot is one state": _any_of("snapshots-hold-the-state"),
    "the log decides": _any_of(
        "the-log-decides",
        r"answered without an entry of its own",
        r"though .* had replaced that",
        r"had applied the same entries .* held different things",
    ),
    "transactions are whole": _any_of("transactions-are-one-entry", "refused-changes-nothing"),
    "one change at a time": _any_of("one-change-at-a-time"),
    "the newest configuration": _any_of("newest-configuration-counts", "snapshots-bring-their-members"),
    "only voters count": _any_of("only-voters-count"),
    "joint first": _any_of("joint-is-committed-first"),
    "the log is persistent": _any_of("what-is-durable-stays", "entries-are-kept"),
    "entries behind a snapshot stay": _any_of("logs-outlive-snapshots"),
    "failures are definite": _any_of("failures-are-definite"),
    "reads see what is committed": _any_of("reads-see-what-is-committed"),
    "leases outlast no election": _any_of("lease-is-over-first", "voters-keep-leases"),
    "a snapshot is the whole state": _any_of("snapshots-replace-the-state"),
    "a snapshot names its members": _any_of("snapshots-name-their-members"),
    "times to live last": _any_of("times-to-live-last", r"a lease lasts at least"),
    "random timeouts": _any_of("somebody-is-elected"),
    "leaders have a quorum": _any_of("leaders-have-a-quorum"),
    "removed nodes do not disrupt": _any_of("the-removed-depose-nobody"),
    "snapshots for those behind": _any_of("who-is-behind-gets-a-snapshot"),
    "a majority is enough": _any_of("a-majority-is-enough"),
    "transfers are given up": _any_of("transfers-are-given-up"),
    "newer terms are passed on": _any_of("newer-terms-are-told"),
    "candidates are answered": _any_of("candidates-are-answered"),
}
"""For each invariant, a pattern that matches sentences about it."""

VIOLATES: Final[Mapping[str, Sequence[str]]] = {
    "forget-vote": ["persistent votes"],
    "forget-term": ["persistent votes"],
    "vote-without-log-check": ["up-to-date logs are elected"],
    "vote-twice": ["one vote"],
    "count-old-votes": ["elected by a majority"],
    "short-majority": ["elected by a majority"],
    "no-previous-check": ["previous entry"],
    "cut-at-every-append": ["only conflicts are cut"],
    "match-from-last-index": ["what matches"],
    "count-follower-before-sync": ["durable before sent"],
    "count-own-before-sync": ["durable before sent"],
    "never-sync": ["durable before sent"],
    "ack-before-sync": ["durable before sent"],
    "accept-torn-record": ["log matching"],
    "keep-log-after-snapshot": ["snapshot replaces another log"],
    "commit-old-terms": ["own term is counted"],
    "answer-on-append": ["responses wait for the commit"],
    "answer-overwritten": ["a response matches its entry"],
    "commit-past-match": ["commit only what one has"],
    "apply-before-commit": ["apply what is committed"],
    "read-without-confirming": ["reads are confirmed"],
    "read-before-own-commit": ["reads wait for an own commit"],
    "lease-ignores-drift": ["leases end in time"],
    "wall-clock-lease": ["leases end in time"],
    "lease-kept-through-transfer": ["leases end with a transfer"],
    "ignore-client-index": ["a client's index"],
    "report-unapplied-index": ["a read's index"],
    "apply-retries": ["sessions"],
    "snapshot-without-sessions": ["sessions"],
    "session-expiry-by-clock": ["sessions"],
    "skip-after-snapshot": ["every entry is applied"],
    "reapply-after-snapshot": ["a snapshot is one state"],
    "cas-at-proposal": ["the log decides"],
    "range-at-proposal": ["the log decides"],
    "transaction-in-parts": ["transactions are whole"],
    "expiry-by-clock": ["the log decides"],
    "two-changes-at-once": ["one change at a time", "joint first"],
    "configuration-when-committed": ["the newest configuration"],
    "count-removed": ["only voters count"],
    "count-learners": ["only voters count"],
    "leave-joint-early": ["joint first", "one change at a time"],
    "equal-election-timeouts": ["random timeouts"],
    "lead-without-quorum": ["leaders have a quorum"],
    "removed-node-campaigns": ["removed nodes do not disrupt"],
    "never-send-snapshot": ["snapshots for those behind"],
    "never-give-up-transfer": ["transfers are given up"],
    "learners-ignore-candidates": ["candidates are answered", "a majority is enough"],
    "silent-in-a-newer-term": ["newer terms are passed on"],
    "free-vote-on-step-down": ["one vote"],
    "revive-cut-entries": ["the log is persistent"],
    "lose-what-replaces-a-write": ["durable before sent", "the log is persistent"],
    "cut-at-snapshot": ["entries behind a snapshot stay"],
    "deny-what-may-come": ["failures are definite"],
    "take-any-read-answer": ["reads see what is committed", "reads are confirmed"],
    "vote-at-once-after-restart": ["leases outlast no election"],
    "expiry-by-wall-clock": ["times to live last"],
    "forward-again": ["sessions"],
    "keep-refused-steps": ["transactions are whole"],
    "merge-snapshot": ["a snapshot is the whole state"],
    "restart-with-old-members": ["the newest configuration"],
    "snapshot-with-newest-members": ["a snapshot names its members"],
    "keep-members-through-snapshot": ["the newest configuration"],
}


class Run(msgspec.Struct, frozen=True):
    """What the analysis needs of one simulated run. It is empty unless the run was invalid."""

    anomalies: list[dict[str, Any]] = []
    history: str = ""
    traces: dict[str, list[dict[str, Any]]] = {}
    statuses: list[dict[str, Any]] = []


class Diagnosis(NamedTuple):
    bug: str
    runs: int
    cause: str | None
    """The reported cause, or None if the bug was not found."""
    is_refuted: bool = False

    @property
    def named_invariants(self) -> list[str]:
        return [rule for rule, words in PATTERNS.items() if re.search(words, self.cause or "")]

    @property
    def is_correct(self) -> bool:
        return not set(VIOLATES[self.bug]).isdisjoint(self.named_invariants)

    @property
    def is_wrong(self) -> bool:
        """True if the cause names an invariant other than the expected ones, or the traces refute it."""
        return self.is_refuted or (bool(self.named_invariants) and not self.is_correct)


def record(bug: str, seed: int, *, withheld: bool) -> Run:
    named = BUGS[bug].found_by if seed % 2 else {}
    options = {name: NUMBERS.get(name, str)(value) for name, value in named.items()}
    plan = read_plan({**DEFAULTS, "nemesis": "all", **options, "seed": seed, "bug": bug})
    # A violated invariant ends a simulation before clients can notice, so a run without traces must not check any.
    unchecked = patch.object(safety, "not_applicable", lambda _: dict.fromkeys(INVARIANTS, "withheld"))
    with unchecked if withheld else nullcontext():
        simulated = simulate(plan)
    verdict = verdict_in_memory(simulated)
    anomalies = [each for each in verdict["anomalies"] if each["operations"] or not withheld]
    if verdict["verdict"] != "invalid" or not anomalies:
        return Run()
    statuses = [msgspec.json.decode(line) for line in simulated.statuses]
    return Run(anomalies, b"".join(simulated.history).decode(), traces_of(simulated), statuses)


def load_or_record(bug: str, seed: int, store: Path | None, *, withheld: bool) -> Run:
    path = None if store is None else store / f"{bug}-{seed}{'-withheld' if withheld else ''}.json"
    if path is not None and path.exists():
        return msgspec.json.decode(path.read_bytes(), type=Run)
    run = record(bug, seed, withheld=withheld)
    if path is not None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(msgspec.json.encode(run))
    return run


def diagnose(bug: str, seeds: Sequence[int], store: Path | None, *, withheld: bool) -> Diagnosis:
    for runs, seed in enumerate(seeds, 1):
        if (run := load_or_record(bug, seed, store, withheld=withheld)).anomalies:
            history = decode(run.history.encode())
            evidence = traced = Evidence.of(history, run.traces, decode_run({"mono_base_ns": 0}))
            if withheld:
                evidence = Evidence.of(
                    history, {}, decode_run({"nodes": [{"name": node} for node in run.traces]}), run.statuses
                )
            causes = find_causes(decode_verdict({"verdict": "invalid", "anomalies": run.anomalies}), evidence)
            return Diagnosis(bug, runs, causes[0].text, withheld and any(_is_refuted(each, traced) for each in causes))
    return Diagnosis(bug, len(seeds), None)


def _is_refuted(cause: Cause, traced: Evidence) -> bool:
    """Returns True if a cause calls a node the leader, although its trace shows that it had not just led."""
    claims = [(claim.node, claim.time or 0) for claim in cause.claims if claim.node and "leader" in claim.text]
    return "the analysis failed" in cause.text or not all(
        any(each.node == node and each.begin <= time <= each.end + NEAR_NS for each in traced.leaderships)
        for node, time in claims
    )


def show(rows: Sequence[Diagnosis]) -> float:
    """Prints the table, and returns the share of invariants that were named for all of their detected bugs."""
    words = {True: "yes", False: "no"}
    table = [(row.bug, row.runs, "-" if row.cause is None else words[row.is_correct], row.cause) for row in rows]
    print(tabulate(table, headers=["bug", "runs", "named", "cause"], tablefmt="github"))
    rules: dict[str, bool] = {}
    for row in rows:
        if row.cause is not None:
            rule = VIOLATES[row.bug][0]
            rules[rule] = rules.get(rule, True) and row.is_correct
    found = [row for row in rows if row.cause is not None]
    right, wrong = sum(row.is_correct for row in found), sum(row.is_wrong for row in found)
    print(
        f"\n{len(found)} of {len(rows)} bugs found. The cause names the rule for {right}, and another one for {wrong}. "
        f"Of {len(rules)} rules {sum(rules.values())} are named."
    )
    return sum(rules.values()) / len(rules) if rules else 0.0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bugs", nargs="*", metavar="BUG")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--runs", type=int, default=40, help="at most, for each bug")
    parser.add_argument("--store", type=Path)
    parser.add_argument("--withhold-traces", action="store_true")
    options = parser.parse_args()
    assert VIOLATES.keys() == BUGS.keys(), "every bug has its rule"
    seeds = range(options.seed, options.seed + options.runs)
    rows = []
    for bug in options.bugs or BUGS:
        rows.append(diagnose(bug, seeds, options.store, withheld=options.withhold_traces))
        print(f"{bug}: {rows[-1].cause}", file=sys.stderr, flush=True)
    enough = show(rows) >= TARGET or options.withhold_traces
    return 0 if enough and not any(row.is_wrong for row in rows) else 1


if __name__ == "__main__":
    sys.exit(main())
