"""Describes a failure for the top of a summary or report: the anomaly first, then its cause."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from raftstorm.checkers.servers.stack_traces import short_error
from raftstorm.results.analysis.cause.direct_violations import (
    CANNOT_RESTART,
    SIMULATION,
    crash_error,
    is_declared_failure,
)
from raftstorm.results.analysis.cause.log_messages import log_message
from raftstorm.results.analysis.failure_signature import amount_of, brief_text, failure, failure_groups, failure_title
from raftstorm.results.storage.claims import CAVEAT, FRAME, LIMITATION, REDUCED, Cause, Claim
from raftstorm.results.storage.stored_verdict import AnyVerdict, StoredAnomaly, StoredVerdict, decode_verdict
from raftstorm.results.storage.untrusted_values import listing, plain, whole

_VIOLATION_TITLES: Final = {
    "safety": "Safety violation",
    "liveness": "Liveness violation",
    "quiescence": "Quiescence violation",
    "promise": "Invariant violation",
}
_SESSION_GUARANTEES: Final = (
    "not-read-your-writes",
    "not-monotonic-reads",
    "not-monotonic-writes",
    "not-writes-follow-reads",
)


@dataclass(frozen=True)
class Headline:
    title: str
    """The kind of anomaly and its key, such as "Stale read on r0"."""
    text: str
    cause: Sequence[Claim] = ()
    """The root cause, or the reason why it is unknown. Empty if it would only repeat `text`."""
    events: Sequence[Claim] = ()
    details: Sequence[Claim] = ()
    """The further sentences of the cause."""
    caveats: Sequence[str] = ()
    limitations: Sequence[str] = ()
    frames: Sequence[str] = ()
    amount: str = ""
    """How often it happened, such as " (one of 226)"."""

    @property
    def sentence(self) -> str:
        return f"{self.title}{self.amount}: {self.text}"

    @property
    def cause_text(self) -> str:
        return _join(self.cause)

    @property
    def details_text(self) -> str:
        return _join(self.details).removeprefix(". ")


def headlines(checked: AnyVerdict) -> list[Headline]:
    """Returns one headline for each distinct failure of a run, however many checkers detected it."""
    verdict = decode_verdict(checked)
    texts = [plain(anomaly.text, 1200) for anomaly in verdict.anomalies]
    groups = failure_groups(run={}, verdict=verdict)  # run.json would only supply the system's name
    # A group has the text of its clearest anomaly, by which that anomaly's position is found.
    return [headline(verdict, texts.index(group.text), verdict.causes) for group in groups]


def headline(verdict: StoredVerdict, position: int, causes: Sequence[Cause]) -> Headline:
    """Describes the anomaly at `position` in a verdict's list of anomalies."""
    anomaly = verdict.anomalies[position]
    cause = next((cause for cause in causes if position in cause.anomalies), None)
    unexplained = _describe_anomaly(verdict, anomaly, cause)
    if cause is None:
        return unexplained
    if cause.text == anomaly.text:
        return replace(unexplained, events=cause.events)
    if not cause.is_known and position != cause.anomalies[0]:  # an unknown cause describes only its first anomaly
        return replace(unexplained, cause=_general_claims(cause, anomaly))
    return replace(
        unexplained,
        cause=cause.brief,
        events=cause.events,
        details=cause.claims[len(cause.brief) :],
        caveats=_notes(cause, CAVEAT),
        limitations=_notes(cause, LIMITATION),
        frames=_notes(cause, FRAME),
    )


def _describe_anomaly(verdict: StoredVerdict, anomaly: StoredAnomaly, cause: Cause | None) -> Headline:
    if _is_crash(anomaly):
        title = _crash_title(anomaly, cause)
        text = crash_error(anomaly, short_error) or _describe_exit(anomaly)
    else:
        title = _headline_title(anomaly)
        text = plain(anomaly.text, 1200) if verdict.source else brief_text(anomaly)  # only a history file has a source
    if anomaly.key is not None:
        title += f" on {plain(anomaly.key, 200)}"
    if anomaly.expected:
        title += " (expected)"
    return Headline(title, text, amount=amount_of(anomaly, verdict, cause))


def _general_claims(cause: Cause, anomaly: StoredAnomaly) -> Sequence[Claim]:
    """Returns a cause's opening claim if it is about no particular event, as "not known" is."""
    if is_declared_failure(anomaly):
        return ()
    is_general = cause.is_missing or cause.claims[0].fact == REDUCED or not cause.account
    return cause.claims[:1] if is_general else ()


def _notes(cause: Cause, fact: str) -> list[str]:
    return [plain(note.text, 600) for note in cause.notes if note.fact == fact]


def _is_crash(anomaly: StoredAnomaly) -> bool:
    if "site" not in anomaly.details:
        return False
    return bool(crash_error(anomaly, short_error) or _how_it_exited(anomaly))


def _how_it_exited(anomaly: StoredAnomaly) -> str:
    """Returns a phrase such as "exited with code 1", or "" if the server did not exit."""
    return plain(anomaly.details.get("how") or "", 400)


def _crash_title(anomaly: StoredAnomaly, cause: Cause | None) -> str:
    if cause is not None and cause.circumstance == CANNOT_RESTART:
        verb = "cannot restart"
    else:
        verb = "crashed" if _how_it_exited(anomaly) else "failed"
    title = f"{anomaly.details.get('node')} {verb} {anomaly.details.get('version_change', '')}"
    return plain(title.strip(), 600)


def _describe_exit(anomaly: StoredAnomaly) -> str:
    lines = [line for line in map(str, listing(anomaly.details.get("log"))) if line]
    exit_code = whole(anomaly.details.get("exit_code")) or 0
    # A code from 128 on means that a signal ended the process, which has nothing to do with its last log line.
    if lines and 0 < exit_code < 128:
        return f'it {_how_it_exited(anomaly)} after logging "{log_message(lines[-1])}"'
    return f"it {_how_it_exited(anomaly)}"


def _headline_title(anomaly: StoredAnomaly) -> str:
    """Names a violated invariant as searches do, and as `--expected` takes it."""
    if anomaly.checker == SIMULATION and anomaly.details.get("rule"):
        return failure_title(failure(system="", anomaly=anomaly))  # a title does not name the system
    return anomaly_title(anomaly)


def anomaly_title(anomaly: StoredAnomaly) -> str:
    """Returns a name such as "Stale read". Established names such as "G-single" keep their spelling."""
    kind = plain(anomaly.kind or "anomaly", 60)
    if anomaly.checker == SIMULATION and kind in _VIOLATION_TITLES:
        return _VIOLATION_TITLES[kind]
    if is_declared_failure(anomaly):
        return "Failure logged"
    if "returned_ns" in anomaly.details:
        return f"Temporarily missing {kind.removeprefix('lost-')}"
    if kind in _SESSION_GUARANTEES:
        return f"{kind.removeprefix('not-').capitalize()} violation"
    return kind if kind[:1].isupper() else kind.replace("-", " ").capitalize()


def _join(claims: Sequence[Claim]) -> str:
    return plain("".join(claim.text for claim in claims), 4000)
