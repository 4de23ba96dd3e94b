"""Describes a failure for the top of a summary or report: the anomaly first, then its cause."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from raftstorm.checkers.cluster.progress import STALLED
from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.checkers.servers.stack_traces import short_error
from raftstorm.results.analysis.cause.direct_violations import (
    CANNOT_RESTART,
    NODE_FAILED,
    SIMULATION,
    crash_error,
    is_declared_failure,
)
from raftstorm.results.analysis.cause.log_messages import log_message
from raftstorm.results.analysis.client_view import SEEN
from raftstorm.results.analysis.failure_signature import kind_title
from raftstorm.results.analysis.same_failure import amount_of, brief_text, failure_groups, limit_of, titles
from raftstorm.results.analysis.sent_requests import forms_of, request_lines
from raftstorm.results.analysis.triggers import MISSED_DELETE, NEVER_RETURNED, UNACKNOWLEDGED
from raftstorm.results.storage.claims import CAVEAT, FRAME, LIMITATION, REDUCED, Cause, Claim
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict
from raftstorm.results.storage.untrusted_values import listing, plain, whole

_VIOLATION_TITLES: Final = {
    "safety": "Safety violation",
    "liveness": "Liveness violation",
    "quiescence": "Failed final check",
    "promise": "Invariant violation",
}


@dataclass(frozen=True)
class Headline:
    title: str
    """The failure's title and where it showed, such as "Stale read on r0"."""
    text: str
    proof: str = ""
    """The checker's own argument, if `text` only says what the clients saw."""
    cause: Sequence[Claim] = ()
    """What is established. It is empty if it would only repeat `text`."""
    context: Sequence[Claim] = ()
    """What happened around the failure, any of which may be a coincidence."""
    events: Sequence[Claim] = ()
    details: Sequence[Claim] = ()
    """The further sentences of the cause."""
    caveats: Sequence[str] = ()
    limitations: Sequence[str] = ()
    frames: Sequence[str] = ()
    excerpt: Sequence[Claim] = ()
    amount: str = ""
    """How often it happened, such as " (one of 226)"."""
    forms: Sequence[str] = ()
    requests: Sequence[str] = ()
    limit: str = ""
    """The limit of the servers' settings that explains it."""
    part: str = ""
    """In a list, the cluster that has shown it."""

    @property
    def sentence(self) -> str:
        return f"{self.title}{self.amount}: {self.text}"

    @property
    def cause_text(self) -> str:
        return _join(self.cause)

    @property
    def context_text(self) -> str:
        return _join(self.context)

    @property
    def details_text(self) -> str:
        return _join(self.details).removeprefix(". ")


def headlines(verdict: StoredVerdict) -> list[Headline]:
    """Returns one headline for each distinct failure of a run, however many checkers detected it."""
    texts = [plain(anomaly.text, 1200) for anomaly in verdict.anomalies]
    groups = failure_groups(run=RunInfo(), verdict=verdict)  # run.json would only supply the system's name
    if any(group.primary.kind == STALLED for group in groups):
        # A stalled replica also diverges, but its own error says more, and a full screen explains only one failure.
        groups.sort(key=lambda group: (bool(group.evidence[0].limit), group.primary.kind == "diverged"))
    # A group has the text of its clearest anomaly, by which that anomaly's position is found.
    return [headline(verdict, texts.index(group.text), verdict.causes) for group in groups]


def headline(verdict: StoredVerdict, position: int, causes: Sequence[Cause]) -> Headline:
    """Describes the anomaly at `position` in a verdict's list of anomalies."""
    anomaly = verdict.anomalies[position]
    key = "" if anomaly.key is None else f" on {plain(anomaly.key, 200)}"
    expected = " (expected)" if anomaly.expected else ""
    cause = next((cause for cause in causes if position in cause.anomalies), None)
    if crash := _crash_headline(anomaly, cause):
        title, text = crash
    else:
        title = _headline_title(anomaly, titles(verdict)[position], key)
        is_file = bool(verdict.source)  # only a history file has a source
        text = plain(anomaly.text, 1200) if is_file and SEEN not in anomaly.details else brief_text(anomaly)
    unexplained = Headline(
        title + expected,
        text,
        proof=plain(anomaly.text, 1200) if SEEN in anomaly.details else "",
        part=anomaly.part,
        amount=amount_of(anomaly, verdict, cause),
        forms=forms_of(anomaly),
        requests=request_lines(anomaly),
        limit=plain(str(limit_of(anomaly) or ""), 600),
    )

    if cause is None:
        return unexplained
    if cause.text == anomaly.text:  # the checker's own text already states the cause
        return replace(unexplained, events=cause.events, excerpt=cause.excerpt)
    if cause.is_missing and "decisive" in anomaly.details:  # a cycle explains itself
        return replace(unexplained, events=cause.events if position == cause.anomalies[0] else ())
    # All unexplained anomalies share one cause, which is worded for the first. The others get just its opening claim,
    # and only if that is about no particular event, as in "not known" or "This run is reduced to".
    if not cause.is_known and position != cause.anomalies[0]:
        is_general = cause.is_missing or cause.claims[0].fact == REDUCED or not cause.account
        opening = cause.claims[:1] if is_general and not is_declared_failure(anomaly) else ()
        return _explained(unexplained, cause, opening)
    return replace(  # the cause is known, or is worded for this very anomaly
        _explained(unexplained, cause, cause.brief),
        events=cause.events,
        details=cause.claims[len(cause.brief) :],
        caveats=_notes(cause, CAVEAT),
        limitations=_notes(cause, LIMITATION),
        frames=_notes(cause, FRAME),
        excerpt=cause.excerpt,
    )


def _explained(found: Headline, cause: Cause, claims: Sequence[Claim]) -> Headline:
    established, context = cause.divide(claims)
    return replace(found, cause=() if _join(established) == found.text else established, context=context)


def _notes(cause: Cause, fact: str) -> list[str]:
    return [plain(note.text, 600) for note in cause.notes if note.fact == fact]


def _crash_headline(anomaly: StoredAnomaly, cause: Cause | None) -> tuple[str, str] | None:
    """Returns a title such as "n1 cannot restart" and the error, if the anomaly has the details of a crash."""
    error = crash_error(anomaly, short_error)
    how = plain(anomaly.details.get("how") or "", 400)  # such as "exited with code 1", or empty if it did not exit
    if "site" not in anomaly.details or not (error or how):
        return None
    node = anomaly.details.get("node")
    what = (
        f"{node} cannot restart"
        if cause and cause.circumstance == CANNOT_RESTART
        else f"{anomaly_title(anomaly)} on {node}"
    )
    title = f"{what} {anomaly.details.get('version_change', '')}".strip()
    lines = [line for line in map(str, listing(anomaly.details.get("log"))) if line]
    # A code from 128 on means that a signal ended the process, which has nothing to do with its last log line.
    exited_by_itself = 0 < (whole(anomaly.details.get("exit_code")) or 0) < 128
    ending = f'it {how} after logging "{log_message(lines[-1])}"' if lines and exited_by_itself else f"it {how}"
    return plain(title, 600), error or ending


def _headline_title(anomaly: StoredAnomaly, title: str, key: str) -> str:
    """Begins with the title that the failure has everywhere. The symptom follows if it says more."""
    title, symptom = title[:1].upper() + title[1:], anomaly_title(anomaly)
    if _subject(symptom) == _subject(title) or anomaly.checker in (SIMULATION, RAFT_POLLS):
        return title + key
    return f"{title} ({symptom if anomaly.kind[:1].isupper() else symptom.lower()}{key})"


def _subject(title: str) -> list[str]:
    """Returns the same words for `"Monotonic reads" violated` and for `monotonic-reads violation`."""
    words = title.lower().replace('"', "").replace("-", " ").split()
    return [word for word in words if word not in ("violated", "violation")]


def anomaly_title(anomaly: StoredAnomaly) -> str:
    """Returns a name such as "Stale read". Established names such as "G-single" keep their spelling."""
    kind = plain(anomaly.kind or "anomaly", 60)
    if anomaly.checker == SIMULATION and kind in _VIOLATION_TITLES:
        return _VIOLATION_TITLES[kind]
    if kind == NODE_FAILED:
        return "Failure logged" if is_declared_failure(anomaly) else "Crash"
    if anomaly.details.get(MISSED_DELETE):
        return "Deleted value returned"
    if NEVER_RETURNED in anomaly.details:
        return "Lost write"
    if UNACKNOWLEDGED in anomaly.details:
        return "Dirty read"
    if kind == anomaly.checker.rpartition(": ")[2]:
        return f'Check "{kind.replace("-", " ")}" failed'
    if "returned_ns" in anomaly.details:
        return f"Temporarily missing {kind.removeprefix('lost-')}"
    return kind if kind[:1].isupper() else kind_title(kind).capitalize()


def _join(claims: Sequence[Claim]) -> str:
    return plain("".join(claim.text for claim in claims), 4000)
