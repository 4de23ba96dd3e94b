"""Works out when a crashed server last responded and first failed, and to which damaged file its errors refer."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple

from raftstorm.checkers.cluster.node_timelines import UNAVAILABLE
from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.crash_points import REMOVING
from raftstorm.checkers.servers.server_exits import ORDERLY_CODES, ServerExit, split_logs
from raftstorm.results.analysis.cause.damaged_files import DISK_ERRORS, Damage, damage_of, names_file, shared_words
from raftstorm.results.analysis.cause.direct_violations import crash_error
from raftstorm.results.analysis.cause.disruptions import NEAR_NS, REPLICATION_NS, crash_effect, victims
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_time
from raftstorm.results.analysis.cause.log_messages import lines_between
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.lines import WARNING
from raftstorm.results.storage.claims import FAILURE, Claim
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, plain, whole

LAST_RESPONSE: Final = "last-response"


def served_times(nodes: Sequence[str], evidence: Evidence) -> list[int]:
    return [op.done_ns for op in evidence.operations if op.outcome is EventType.OK and op.node in nodes]


def crash_time(anomaly: StoredAnomaly, evidence: Evidence) -> int | None:
    """Returns the time of an exit, or else that of the log line which reports the crash."""
    time = whole(anomaly.details.get("time"))
    node, number = anomaly.details.get("node"), whole(anomaly.details.get("line"))
    if time is not None or number is None or not isinstance(node, str):
        return time
    lines = evidence.log_lines(node)[number - 1 : number]
    return lines[0].time if lines else None


def _response_times(node: str, exits: Sequence[ServerExit], evidence: Evidence) -> list[int]:
    """Returns when a node answered status polls and served requests.

    A client may follow a redirect unnoticed. So if the node seems to have answered a poll while it was down, all its
    polls are disregarded, and likewise for each kind of request."""
    downtimes = [(old.time + REPLICATION_NS, new.started) for old, new in pairwise(exits)]
    credible = []
    served = [op for op in evidence.operations if op.outcome is EventType.OK and op.node == node]
    by_kind = [[op.done_ns for op in served if op.f == kind] for kind in {op.f for op in served}]
    for times in (_poll_times(node, exits, evidence), *by_kind):
        if not any(begin < time < end for begin, end in downtimes for time in times):
            credible += times
    return credible


def _poll_times(node: str, exits: Sequence[ServerExit], evidence: Evidence) -> list[int]:
    """Returns when a node answered status polls, except where a restarted server failed right afterwards."""
    timeline = evidence.node_timelines.get(node)
    states = timeline.states if timeline else ()
    # A state with a line comes from a trace rather than a poll.
    polls = [state.time for state in states if state.role != UNAVAILABLE and not state.line]
    for restarted in exits[1:]:
        answered = {time for time in polls if restarted.started <= time <= restarted.time}
        if restarted.code not in ORDERLY_CODES and answered and restarted.time - min(answered) < NEAR_NS:
            polls = [time for time in polls if time not in answered]
    return polls


def _exits_like_crash(exits: Sequence[ServerExit], crash_ns: int, since_ns: int) -> list[ServerExit]:
    """Returns the exits since `since_ns` that have the same code as the crash that was reported at `crash_ns`."""
    # Exits during a fault that restarts the server are no anomalies, so the reported one need not be the first.
    reported = next((each for each in exits if crash_ns - REPLICATION_NS <= each.time <= crash_ns + NEAR_NS), None)
    if reported is None or reported.code in ORDERLY_CODES:
        return []
    return [each for each in exits if each.code == reported.code and each.time >= since_ns]


def _not_elsewhere(exits: Sequence[ServerExit], location: object, log: str) -> Sequence[ServerExit]:
    """Leaves out the exits by a signal whose backtraces show another location. They all have the same code."""
    if not location:
        return exits
    crashes = (
        (exited, exited.crash(lines) if exited.signalled else None) for exited, lines, _ in split_logs(exits, {"": log})
    )
    return [exited for exited, crash in crashes if not crash or crash.location in ("", location)]


class Crash:
    """What is known about a server around the crash that an anomaly reports at `time`."""

    def __init__(self, anomaly: StoredAnomaly, time: int, evidence: Evidence) -> None:
        self._anomaly = anomaly
        self.node = plain(anomaly.details.get("node"), 200)
        self.error = crash_error(anomaly) or anomaly.text
        self.exits = [_read_exit(stored) for stored in evidence.exits if stored.get("node") == self.node]
        responses_ns = _response_times(self.node, self.exits, evidence)
        self._last_response_in_run_ns = max(responses_ns, default=0)
        self.responded_ns = max((response for response in responses_ns if response < time), default=None)
        """The last response before the crash."""
        alike = _not_elsewhere(self.exits, anomaly.details.get("location"), evidence.logs.get(self.node, ""))
        self._crashes = _exits_like_crash(alike, time, since_ns=self.responded_ns or 0)
        self.failed_ns = min([time, *(crash.time for crash in self._crashes)])
        self.healthy_until_ns = self.failed_ns if self.responded_ns is None else self.responded_ns

        faults = [fault for fault in reversed(evidence.during(0, self.failed_ns)) if self.node in victims(fault)]
        self.disk_errors = [fault for fault in faults if str(fault.details.get("shape")) in DISK_ERRORS]
        recent = evidence.during(self.healthy_until_ns, self.failed_ns, faults)
        since_ns = max((fault.from_ns for fault in recent), default=self.healthy_until_ns)
        self.warnings = [line.claim() for line in lines_between(self.node, WARNING, since_ns, self.failed_ns, evidence)]
        damages = [damage for fault in faults for damage in damage_of(fault, self.node)]
        self.damage = _blamed_damage(damages, self, " ".join(warning.text for warning in self.warnings))

    def was_stopped_by(self, fault: Fault) -> bool:
        return self.node in victims(fault) and crash_effect(fault) is not None

    @property
    def cannot_restart(self) -> bool:
        """True if the server exited repeatedly, and has not responded since its last start."""
        return len(self._crashes) > 1 and self._last_response_in_run_ns < self._crashes[-1].started

    @property
    def failed_to_start(self) -> bool:
        """True if even the first of the processes that exited never responded."""
        return self.cannot_restart and (self.responded_ns or 0) < self._crashes[0].started

    def sentence(self, prefix: str) -> Claim:
        """Says when the server last responded, and when it failed."""
        verb = "has failed at every start since" if self.failed_to_start else "failed at"
        failed = f"{verb} {format_time(self.failed_ns)}"
        if self.responded_ns is None:
            fact, text = "", f"{prefix}{self.node} {failed}"
        else:
            fact = LAST_RESPONSE
            text = f"{prefix}{self.node} last responded at {format_time(self.responded_ns)}, and {failed}"
        return Claim(text=text, fact=fact, node=self.node, time=self.healthy_until_ns, until=self.failed_ns)

    def event(self) -> Claim:
        """Returns the crash as the last event of its cause's account."""
        if self.failed_to_start:
            text = "failed to start"
        elif self._crashes or "exit_code" in self._anomaly.details:
            text = "crashed"
        else:
            text = "logged the failure"
        if len(self._crashes) > 1:
            text += f", the first of at least {len(self._crashes)} times"
        return Claim(text=text, fact=FAILURE, node=self.node, time=self.failed_ns)


class _Match(NamedTuple):
    """A sort key for how clearly the errors of a crash refer to a damaged file. The greatest is blamed."""

    is_recent: bool
    """The node has not responded since the damage."""
    is_loss: bool
    """False for a removed file that has returned, which is mostly harmless."""
    is_named: bool
    shared_words: int
    is_content: bool
    """False if only a change to the directory was undone."""


def _blamed_damage(damages: Sequence[Damage], crash: Crash, warnings: str) -> Damage | None:
    """Returns the damage to which the crash's error, or the warnings before it, refer most clearly.

    A power failure tears many files, and a correct server survives nearly all of that. So a word of a file's path is
    enough only in the crash's own error, and only if the node has not responded since the damage."""
    matches: dict[_Match, Damage] = {}
    for damage in damages:
        is_recent = damage.fault.until_ns >= crash.healthy_until_ns
        match = _Match(
            is_recent=is_recent,
            is_loss=damage.undone != REMOVING,
            is_named=names_file(crash.error, damage.path) or (is_recent and names_file(warnings, damage.path)),
            shared_words=len(shared_words(damage.path, crash.error)),
            is_content=not damage.undone,
        )
        if match.is_named or (match.shared_words and is_recent):
            matches.setdefault(match, damage)
    return matches[max(matches)] if matches else None


def _read_exit(stored: Mapping[str, Any]) -> ServerExit:
    time, started, code = (whole(stored.get(name)) or 0 for name in ("time", "started", "code"))
    log = [*map(str, listing(stored.get("log")))]
    return ServerExit(node="", code=code, started=started, earliest=time, time=time, log=log)
