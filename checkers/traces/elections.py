"""Checks elections and leaders: one leader and one vote per term, terms that never decrease, and leaders' logs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from raftstorm.checkers.traces.records import START, Traces, records
from raftstorm.checkers.verdict import Anomaly


def two_leaders(traces: Traces) -> Iterator[Anomaly]:
    leaders: dict[int, str] = {}
    reported: set[tuple[int, str]] = set()
    for node, record in records(traces):
        if record.get("role") != "leader":
            continue
        term = record["term"]
        other = leaders.setdefault(term, node)
        if other != node and (term, node) not in reported:
            reported.add((term, node))
            yield Anomaly(
                kind="two-leaders",
                text=f"{other} and {node} both led in term {term} (election safety, Raft paper, figure 3)",
                details={"term": term, "nodes": [other, node]},
            )


def term_and_vote_violations(traces: Traces) -> Iterator[Anomaly]:
    for node, trace in traces.items():
        term, pid = 0, None
        votes: dict[int, str] = {}
        for record in trace:
            # A kill can tear the last line, which also destroys the next process's start record.
            if record.get("event") == START or record.get("pid") != pid:
                term, votes, pid = 0, {}, record.get("pid")
            if record["term"] < term:
                yield Anomaly(
                    kind="term-went-back",
                    text=f"{node} went back from term {term} to term {record['term']} (persistent state, figure 2)",
                    details={"node": node, "from": term, "to": record["term"]},
                )
            term = record["term"]
            vote = record.get("vote")
            if vote is not None and votes.setdefault(term, vote) != vote:
                yield Anomaly(
                    kind="voted-twice",
                    text=f"{node} voted for {votes[term]} and then for {vote} in term {term} (figure 2, votedFor)",
                    details={"node": node, "term": term, "votes": [votes[term], vote]},
                )
                votes[term] = vote


# Checks leader append-only and leader completeness, using the lengths of logs.


def shortened_logs(traces: Traces) -> Iterator[Anomaly]:
    for node, trace in traces.items():
        led: Mapping[str, Any] | None = None
        for record in trace:
            if record.get("role") != "leader" or "last_index" not in record:
                led = None
                continue
            same = led is not None and (led["term"], led.get("pid")) == (record["term"], record.get("pid"))
            if led is not None and same and record["last_index"] < led["last_index"]:
                yield Anomaly(
                    kind="leader-cut-its-log",
                    text=f"{node}, leading term {record['term']}, had a log up to index {led['last_index']}, and then "
                    f"up to {record['last_index']} (leader append-only, Raft paper, figure 3)",
                    details={"node": node, "term": record["term"], "from": led["last_index"]},
                )
            led = record


def incomplete_leaders(traces: Traces) -> Iterator[Anomaly]:
    """Finds leaders whose log lacks an entry that was known to be committed in an earlier term.

    Only terms are compared, so the nodes' clocks need not agree.
    """
    known: dict[int, tuple[int, str]] = {}
    leaders: dict[int, tuple[str, int]] = {}
    for node, record in records(traces):
        term = record["term"]
        known[term] = max(known.get(term, (0, node)), (record.get("commit", 0), node))
        if record.get("role") == "leader" and "last_index" in record:
            leaders.setdefault(term, (node, record["last_index"]))
    committed, by, when = 0, "", 0
    for term in sorted(known):
        if term in leaders and leaders[term][1] < committed:
            leader, last_index = leaders[term]
            yield Anomaly(
                kind="incomplete-leader",
                text=f"{leader} led term {term} with a log up to index {last_index}, though {by} knew in term {when} "
                f"that index {committed} was committed (leader completeness, Raft paper, figure 3)",
                details={"node": leader, "term": term, "last_index": last_index, "committed": committed},
            )
        if known[term][0] > committed:
            (committed, by), when = known[term], term
