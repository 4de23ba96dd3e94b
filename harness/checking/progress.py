"""Checks that accepted work and replicas advance, and decides which final reads came too early to count.

Some systems accept a request and do its work later. A `Pause` is a period in which such work was waiting, no fault was
active, and no read showed an advance. It means one of three things:

    it is shorter than the system's limit              the work may yet be done, so final reads in it are premature
    it is longer, and nothing completes (`is_stall`)   a stall, reported here; final reads in it are premature too
    it is longer, but later requests have completed    the waiting ones are lost, which the workload's checker reports

The check has three steps:

1. Replay the history into a `Backlog`, which records the `pauses` that have ended, and when work last `advanced`.
2. `settled_recording` removes the premature final reads, so that the workloads' checkers do not call late work lost.
3. `result` reports stalled work, and replicas that stayed behind their leader.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from math import inf
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.node_timelines import REPLICA
from raftstorm.checkers.cluster.progress import PROGRESS, STALLED, Backlog, Pause, ReplicaLag
from raftstorm.checkers.cluster.silences import Service
from raftstorm.checkers.coverage.run_outline import RunOutline
from raftstorm.checkers.coverage.stats import quantiles
from raftstorm.checkers.events import FINAL_RESTART, Event
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import History
from raftstorm.checkers.liveness.final_recovery import track_silences
from raftstorm.checkers.operations.operation import READS
from raftstorm.checkers.operations.selection import select
from raftstorm.checkers.promises import ACCEPTED_WORK, REPLICATION
from raftstorm.checkers.replica_agreement import is_final
from raftstorm.checkers.units import NS
from raftstorm.checkers.verdict import Anomaly, Result, Verdict
from raftstorm.harness.driver.coordinator import FINAL_READS
from raftstorm.harness.driver.recovery.final_restart import READS_PHASE
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.stalled_work import describe_pause, describe_resumption, logged_reason
from raftstorm.results.storage.untrusted_values import listing, whole

GUARANTEE: Final = "While no fault is active, accepted work and lagging replicas advance within the system's limit."
NOTABLE_PAUSE_S: Final = 5.0
CAPACITY: Final = "the load exceeds the workers' capacity. Lower --rate"


class FinalReads(NamedTuple):
    """One series of final reads: that after healing, or that after the final restart."""

    events: Sequence[Event]
    is_done: bool
    """False if the run was cut short during these reads."""
    pause: Pause | None
    """The pause that was going on at their end, or None if no work was waiting."""
    waiting_keys: Collection[str | None]


def _replay(history: History, run: RunOutline, backlog: Backlog) -> list[FinalReads]:
    """Feeds the history to the backlog, and returns each series of final reads."""
    _, main_end_ns = run.main
    restart = next((event.index for event in history.nemesis if event.f == FINAL_RESTART), len(history.events))
    done_steps = {step.name for step in run.steps if step.done}
    series = []
    for step, events in ((FINAL_READS, history.events[:restart]), (READS_PHASE, history.events[restart:])):
        for event in events:
            backlog.observe(event)
        if events:
            after_main = [event for event in events if event.time > main_end_ns]
            series.append(FinalReads(after_main, step in done_steps, backlog.pause(), backlog.waiting()))
    return series


@dataclass
class ProgressCheck:
    recording: Recording
    run: RunOutline
    evidence: Evidence

    def __post_init__(self) -> None:
        history, terms = self.recording.history, self.run.recovery
        assert terms is not None
        _, self._main_end_ns = self.run.main
        notable_s = min(NOTABLE_PAUSE_S, terms.work_limit_s or NOTABLE_PAUSE_S)
        self._backlog = Backlog(min_pause_s=max(notable_s, terms.min_pause_s))
        has_eventual_reads = bool(select(history.operations, lambda op: is_final(op) or op.invoke.read == "eventual"))
        may_have_work = terms.work_limit_s is not None or has_eventual_reads
        self._final_reads = _replay(history, self.run, self._backlog) if may_have_work else []
        self._work_limit_s = terms.work_limit_s or terms.limit_s
        self._replica_limit_s = terms.limit_s
        self.lag = ReplicaLag(terms.limit_s, terms.withdrawn)
        """It has observed the polls once `result` has been called."""

    def _is_too_long(self, pause: Pause) -> bool:
        return pause.length_s >= self._work_limit_s

    def _are_premature(self, reads: FinalReads) -> bool:
        """Returns True if waiting could have changed these reads: they were cut short, or work may yet be done."""
        if reads.pause is None:
            return not reads.is_done
        is_work_lost = self._is_too_long(reads.pause) and not reads.pause.is_stall
        return not is_work_lost

    def settled_recording(self) -> Recording:
        """Returns the recording without premature final reads, except that those of sets become ordinary reads."""
        premature = [
            event
            for reads in filter(self._are_premature, self._final_reads)
            for event in reads.events
            if event.key in reads.waiting_keys or not reads.is_done  # a backlog excuses only the keys that it holds
        ]
        if not any(event.final for event in premature):
            return self.recording
        premature_reads = {event.index for event in premature if event.read is not None}
        events = []
        for event in self.recording.history.events:
            if event.index not in premature_reads:
                events.append(event)
            elif event.key in self._backlog.reads:  # a set can still show an unexpected or repeated element
                events.append(msgspec.structs.replace(event, final=False))
        return replace(self.recording, history=replace(self.recording.history, events=events))

    def result(self, *, has_crashed: bool) -> Result | None:
        """Returns None for a run with neither eventual work nor a stalled replica."""
        anomalies = [*self._stalled_work(), *self._stalled_replicas()]
        if not anomalies and not self._backlog.latencies_ns and not self._backlog.waiting():
            return None
        latencies_ns = [seen - accepted for accepted, seen in self._backlog.latencies_ns]
        details = {"promise": GUARANTEE, "visible_latency": quantiles(latencies_ns) if latencies_ns else None}
        result = Result(checker=PROGRESS, verdict=Verdict.VALID, operations=len(latencies_ns), details=details)
        result.promises = ACCEPTED_WORK, REPLICATION
        if not anomalies:
            result.details["warnings"] = [*self._warnings()]
            if reason := self._unfinished_work():
                result.verdict, result.reason = Verdict.UNKNOWN, reason
        elif proven := [anomaly for anomaly in anomalies if not self._excuse(anomaly, has_crashed)]:
            result.verdict, result.anomalies = Verdict.INVALID, proven
        else:
            excuse = self._excuse(anomalies[0], has_crashed)
            result.verdict, result.reason = Verdict.UNKNOWN, f"{anomalies[0].text}, but {excuse}"
        return result

    def _stalled_work(self) -> Iterator[Anomaly]:
        """Yields the first pause that outlasted the limit. Lost requests are left to the checker of their set."""
        ongoing = [reads.pause for reads in self._final_reads if reads.pause]
        too_long = [pause for pause in (*self._backlog.pauses, *ongoing) if self._is_too_long(pause)]
        nothing_was_lost = not self._backlog.waiting()  # then a pause that looked like a loss was a stall after all
        stalls = [pause for pause in too_long if pause.is_stall or nothing_was_lost]
        if not stalls or ACCEPTED_WORK in self.run.withdrawn:
            return
        first = min(stalls, key=lambda pause: pause.since_ns)
        text = f"{describe_pause(first, self.evidence)} (the limit is {self._work_limit_s:g} s)"
        if resumption := self._resumption(first):
            text += f". {resumption}, and nothing was lost" if nothing_was_lost else f". {resumption}"
        yield _anomaly(first, text)

    def _stalled_replicas(self) -> Iterator[Anomaly]:
        polls, lag = self.recording.statuses, self.lag
        if any("groups" in poll for poll in polls):  # a node of a sharded system has no single log position
            return
        history = self.recording.history
        reporting = {poll["node"] for poll in polls if _position(poll) or REPLICA in poll}
        can_compare = reporting and len({poll["node"] for poll in polls}) > 1  # otherwise the requests do not matter
        events = history.stream(without=READS) if can_compare else iter(history.nemesis)  # reads commit nothing
        event = next(events, None)
        for poll in _as_observed(polls, history):
            while event is not None and event.time <= poll["time"]:
                lag.observe(event)
                event = next(events, None)
            position = _position(poll)
            role = poll.get("role")
            if len(own := listing(poll.get(REPLICA))) == 2:
                role, position = own[0], whole(own[1])
            lag.observe_poll(poll["node"], poll["time"], role, position)
        while event is not None:  # a fault after the last poll outdates what the polls have shown
            lag.observe(event)
            event = next(events, None)
        for pause in lag.stalls.values():
            yield _anomaly(pause, f"{describe_pause(pause, self.evidence)} (the limit is {self._replica_limit_s:g} s)")

    def _excuse(self, stall: Anomaly, has_crashed: bool) -> str | None:
        """Returns why a stall proves nothing about the system's progress, if there is such a reason."""
        if has_crashed:
            return "a server had crashed"
        return track_silences(self.recording, self.run).excuse(
            Service(stall.details.get("node")), stall.details["until"]
        )

    def _resumption(self, pause: Pause) -> str | None:
        """Returns a sentence about how work resumed after a pause, or None if it never did."""
        seen_ns = min((seen for _, seen in self._backlog.latencies_ns if seen > pause.until_ns), default=None)
        return None if seen_ns is None else describe_resumption(pause, seen_ns, self.evidence)

    def _unfinished_work(self) -> str | None:
        """Returns why the verdict is unknown if requests were waiting at the end, but not for long enough to fail."""
        reads = self._final_reads[-1]
        if reads.pause is None or not self._are_premature(reads) or ACCEPTED_WORK in self.run.withdrawn:
            return None
        pause, waiting = reads.pause, plural(reads.pause.waiting, "accepted request")
        last_advance_ns = pause.advanced.earliest
        if reads.is_done and last_advance_ns > self._main_end_ns:
            return f"the backlog was still shrinking at the end, with {waiting} left: {CAPACITY}"
        if pause.is_stall and pause.length_s >= 1:
            limit = f"the limit of {self._work_limit_s:g} s"
            text = f"{describe_pause(pause, self.evidence)} at the last read, before {limit}"
            logged = logged_reason(last_advance_ns, pause.until_ns, None, self.evidence)
            return text + "".join(claim.text for claim in logged)
        waited = f"{pause.length_s:.0f} s of the limit of {self._work_limit_s:g} s"
        return f"{waiting} had waited for only {waited} at the last read"

    def _warnings(self) -> Iterator[str]:
        """Yields a warning about the longest stall within the limit, or else about a backlog that drained slowly."""
        stalls = [pause for pause in self._backlog.pauses if pause.is_stall and not self._is_too_long(pause)]
        longest = max(stalls, key=lambda pause: pause.length_s, default=None)
        resumption = self._resumption(longest) if longest else None
        drained_s = self._time_to_drain_s()
        if longest and resumption:
            text = describe_pause(longest, self.evidence)
            limit_s = self._work_limit_s
            yield f"{text[0].upper()}{text[1:]}. {resumption}. That is within the limit of {limit_s:g} s."
        elif drained_s > self._work_limit_s:
            yield f"The backlog took {drained_s:.0f} s to drain after the last request: {CAPACITY}."

    def _time_to_drain_s(self) -> float:
        """Returns for how long after healing the backlog shrank, or 0 if it had a long pause in that time."""
        if any(pause.until_ns > self._main_end_ns for pause in self._backlog.pauses):
            return 0.0
        healed_ns = max(self._main_end_ns, self._backlog.quiet.since_ns or 0)
        of_load = (seen for accepted, seen in self._backlog.latencies_ns if accepted <= self._main_end_ns)
        last_advance_ns = min(self._backlog.advanced.earliest, max(of_load, default=0))
        return (last_advance_ns - healed_ns) / NS


def _as_observed(polls: Sequence[Mapping[str, Any]], history: History) -> list[Mapping[str, Any]]:
    """Repeats the last idle polls, as the run does. It would otherwise stop waiting before the check sees a stall."""
    begin_ns = history.events[0].time if history.events else -inf
    idle = [poll for poll in polls if poll["time"] < begin_ns]
    return [*idle, *{poll["node"]: poll for poll in idle}.values(), *polls[len(idle) :]]


def _position(poll: Mapping[str, Any]) -> int | None:
    """Returns `Status.position` of a line of status.jsonl."""
    return next((poll.get(name) for name in ("applied", "commit") if name not in poll.get("omitted", ())), None)


def _anomaly(pause: Pause, text: str) -> Anomaly:
    details = {"time": pause.advanced.earliest, "until": pause.until_ns, "waiting": pause.waiting}
    node = {} if pause.node is None else {"node": pause.node}
    promise = REPLICATION if node else ACCEPTED_WORK
    return Anomaly(
        kind=STALLED, text=text, operations=sorted(pause.operations), details=details | node, promise=promise
    )
