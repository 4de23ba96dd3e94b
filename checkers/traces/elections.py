"""Checks that a term has at most one leader, that terms never decrease, and that a node votes once per term."""

from __future__ import annotations

from collections.abc import Iterator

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
