"""Explains anomalies by an invariant that status polls have shown to be violated (checkers/raft/polls.py)."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import Final

import msgspec

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.raft.records import ORDER, POLLS
from raftstorm.checkers.raft.scenario_log import NO_PROGRESS
from raftstorm.results.analysis.cause.consequences import HAZARDS, may_lead_to
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.related_faults import Related
from raftstorm.results.analysis.same_failure import failure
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
    snapshot_index: int | None = None
    entries: list[tuple[int, int, str | None]] = []
    contradicts: bool = False
    """True for the two polls that together violate the invariant."""

    def entry(self, index: int | None) -> tuple[int, str | None] | None:
        """Returns the term and the digest of an entry, if the poll has read it."""
        return next(((term, value) for position, term, value in self.entries if position == index), None)

    def has_compacted(self, index: int | None) -> bool:
        return index is not None and 0 < index <= (self.snapshot_index or 0)


_TELLING_FIELDS: Final = {
    "terms-are-kept": ("term",),
    "terms-only-grow": ("term",),
    "votes-are-kept": ("vote",),
    "votes-are-final": ("vote",),
    "one-vote-a-term": ("vote",),
    "one-leader-a-term": ("role",),
    "leader-only-appends": ("last_index",),
    "same-log-same-state": ("hash",),
    "own-term-is-counted": ("last_term",),
}
"""By rule, the fields of a poll that show its violation. That of any other rule lies in an entry."""
ENTRY: Final = "entry"


def telling_fields(poll: Poll, violation: StoredAnomaly) -> tuple[str, ...]:
    """Returns the fields of a poll that show a violation, or `ENTRY` for the entry at its index. None is empty."""
    index = whole(violation.details.get("index"))
    fields: tuple[str, ...]
    if violation.kind == "log-behind-snapshot":
        fields = ("snapshot_index", "last_index", "last_term")
    elif (rule := str(violation.details.get("rule"))) in _TELLING_FIELDS:
        return _TELLING_FIELDS[rule]
    elif poll.entry(index) or (index is not None and poll.last_index is not None and index > poll.last_index):
        return (ENTRY,)
    else:
        fields = ("snapshot_index", "commit") if poll.has_compacted(index) else ("commit",)
    return tuple(name for name in fields if getattr(poll, name) is not None)


def polls_of(anomaly: StoredAnomaly) -> list[Poll]:
    try:
        return msgspec.convert(anomaly.details.get(POLLS, []), list[Poll]) if "rule" in anomaly.details else []
    except msgspec.ValidationError:  # someone else may have made the run
        return []


def poll_events(violation: StoredAnomaly) -> list[Claim]:
    """A node that makes no progress is seldom the cause of that, so the others' last reports are cited too."""
    return [
        Claim(text=_describe(poll, violation), fact=POLLED, node=poll.node, time=poll.polled)
        for poll in polls_of(violation)
        if poll.contradicts or violation.kind == NO_PROGRESS
    ]


def _describe(poll: Poll, violation: StoredAnomaly) -> str:
    text = f"was {plain(poll.role, 40)} in term {poll.term}" if poll.role else f"was in term {poll.term}"
    index = whole(violation.details.get("index"))
    if violation.kind == "different-states":
        snapshot = f", with a snapshot up to index {poll.snapshot_index}" if poll.snapshot_index else ""
        return f"{text}, and had the state {plain(poll.hash, 40)} at index {poll.applied}{snapshot}"
    if violation.kind == "log-behind-snapshot":
        snapshot = f"a snapshot up to index {poll.snapshot_index}" if poll.snapshot_index else "a snapshot"
        return f"{text}, with {snapshot} and a log up to entry {poll.last_index} of term {poll.last_term}"
    commit = [] if poll.commit is None else [f"commit index {poll.commit}"]
    if poll.has_compacted(index) or (violation.kind == NO_PROGRESS and poll.snapshot_index):
        commit.append(f"a snapshot up to index {poll.snapshot_index}")
    if violation.kind != NO_PROGRESS and (entry := poll.entry(index)):
        content = f" (content {plain(entry[1], 40)})" if entry[1] else ""
        return f"{text}, with {join_and([*commit, f'entry {index} of term {entry[0]}{content}'])}"
    end = [] if poll.last_index is None else [f"a log up to index {poll.last_index}"]
    if (index is not None or violation.kind == "leader-cut-its-log") and (commit or end):
        return f"{text}, with {join_and([*commit, *end])}"
    if violation.kind in ("lost-vote", "withdrawn-vote", "voted-twice"):
        return f"{text}, and had {'no vote' if poll.vote is None else f'voted for {plain(poll.vote, 60)}'}"
    return text


def consequences_of(
    first: int, anomalies: Sequence[StoredAnomaly], intervals: Sequence[Related], evidence: Evidence
) -> list[int]:
    """Returns the positions of the anomalies to which the records show a way from the violation at `first`.

    The way may lead through further violations, as from a lost vote through two leaders to a lost write."""
    way = [first]
    for position in way:
        rest = (each for each in range(len(anomalies)) if each not in way)
        way += [each for each in rest if _follows(anomalies[position], anomalies[each], intervals[each], evidence)]
    return sorted(way[1:])


def order_of(violation: StoredAnomaly) -> int:
    return whole(violation.details.get(ORDER)) or 0


def found_ns(violation: StoredAnomaly) -> int:
    return whole(violation.details.get("until")) or 0


def _follows(violation: StoredAnomaly, anomaly: StoredAnomaly, related: Related, evidence: Evidence) -> bool:
    polls, group = polls_of(violation), violation.details.get("group")
    if not polls or not may_lead_to(failure("", violation), failure("", anomaly)):
        return False
    operations = evidence.operations_at(anomaly.operations)
    if polls_of(anomaly):
        is_later = anomaly.details.get("group") == group and order_of(anomaly) > order_of(violation)
    else:
        is_later = related.end_ns >= (whole(violation.details.get("time")) or 0)
        is_later &= not group or group in evidence.groups_of(operations)
    # What went wrong with newer data, after a newer fault, has a trigger of its own. A hazard needs just such a fault.
    began_ns = min((each.invoke.time for each in operations), default=related.begin_ns)
    last_index = max(poll.last_index or poll.commit or poll.applied or 0 for poll in polls)
    is_newer = began_ns > found_ns(violation) and (whole(anomaly.details.get("index")) or inf) > last_index
    has_own_trigger = is_newer and any(fault.from_ns > found_ns(violation) for fault in related.faults)
    return is_later and (failure("", violation).rule in HAZARDS or not has_own_trigger)
