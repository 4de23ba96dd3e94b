"""Explains anomalies by an invariant that status polls have shown to be violated (checkers/traces/polls.py)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from raftstorm.checkers.traces.records import POLLS
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.related_faults import Related
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import plain, whole

POLLED: Final = "polled"
"""The fact of an event that says what a node reported."""


class Poll(msgspec.Struct):
    """One node's state, as a violation has stored it."""

    node: str
    polled: int
    term: int
    role: str = ""
    vote: str | None = None
    commit: int | None = None
    applied: int | None = None
    hash: str | None = None
    last_index: int | None = None
    last_term: int | None = None
    entries: list[tuple[int, int, str | None]] = []
    contradicts: bool = False
    """True for the two polls that together violate the invariant."""

    def entry(self, index: int | None) -> tuple[int, str | None] | None:
        """Returns the term and the digest of an entry, if the poll has read it."""
        return next(((term, value) for position, term, value in self.entries if position == index), None)


def polls_of(anomaly: StoredAnomaly) -> list[Poll]:
    try:
        return msgspec.convert(anomaly.details.get(POLLS, []), list[Poll]) if "rule" in anomaly.details else []
    except msgspec.ValidationError:  # someone else may have made the run
        return []


def poll_events(violation: StoredAnomaly) -> list[Claim]:
    return [
        Claim(text=_describe(poll, violation), fact=POLLED, node=poll.node, time=poll.polled)
        for poll in polls_of(violation)
        if poll.contradicts
    ]


def _describe(poll: Poll, violation: StoredAnomaly) -> str:
    text = f"was {plain(poll.role, 40)} in term {poll.term}" if poll.role else f"was in term {poll.term}"
    index = whole(violation.details.get("index"))
    if violation.kind == "different-states":
        return f"{text}, and had the state {plain(poll.hash, 40)} at index {poll.applied}"
    commit = [] if poll.commit is None else [f"commit index {poll.commit}"]
    if entry := poll.entry(index):
        content = f" (content {plain(entry[1], 40)})" if entry[1] else ""
        return f"{text}, with {' and '.join([*commit, f'entry {index} of term {entry[0]}{content}'])}"
    end = [] if poll.last_index is None else [f"a log up to index {poll.last_index}"]
    if (index is not None or violation.kind == "leader-cut-its-log") and (commit or end):
        return f"{text}, with {' and '.join([*commit, *end])}"
    if violation.kind in ("lost-vote", "voted-twice"):
        return f"{text}, and had {'no vote' if poll.vote is None else f'voted for {plain(poll.vote, 60)}'}"
    return text


def consequences_of(
    violation: StoredAnomaly, anomalies: Sequence[StoredAnomaly], intervals: Sequence[Related], evidence: Evidence
) -> list[int]:
    """Returns the positions of the anomalies that ended after the violation may have happened, in its group."""
    since_ns, group = whole(violation.details.get("time")) or 0, violation.details.get("group")

    def follows(anomaly: StoredAnomaly, related: Related) -> bool:
        is_in_group = not group or group in evidence.groups_of(evidence.operations_at(anomaly.operations))
        return is_in_group and not polls_of(anomaly) and related.end_ns >= since_ns

    return [position for position, anomaly in enumerate(anomalies) if follows(anomaly, intervals[position])]
