"""Explains a crash, or a failure to recover, by the last fault that hit the node.

A crash is explained in three steps. `_Crash` works out when the server last responded, when it failed, and whether it
started again. `_origin` finds the damaged file to which its error refers, or else the last fault. `crash_cause` puts
the two into sentences, such as "At 4.0 s, n1 lost power. n1 last responded at 3.9 s, and failed at 6.1 s".
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.cluster.node_timelines import UNAVAILABLE
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.crash_points import REMOVING
from raftstorm.checkers.events import EventType
from raftstorm.checkers.servers.server_exits import ORDERLY_CODES, ServerExit
from raftstorm.results.analysis.cause.account import DISK_ERRORS, fault_event
from raftstorm.results.analysis.cause.damaged_files import Damage, caveats_of, damage_of, names_file, shared_words
from raftstorm.results.analysis.cause.direct_violations import CANNOT_RESTART, crash_error
from raftstorm.results.analysis.cause.disruptions import NEAR_NS, REPLICATION_NS, crash_effect, victims
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_time
from raftstorm.results.analysis.cause.log_messages import lasting_error, lines_between
from raftstorm.results.analysis.cause.suspects import Suspects
from raftstorm.results.analysis.cause.ties import with_account
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.lines import WARNING
from raftstorm.results.storage.claims import FAILURE, FRAME, UNKNOWN, Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, mappings, plain, whole

LAST_RESPONSE: Final = "last-response"


def crash_cause(found: Cause, anomalies: Sequence[StoredAnomaly], evidence: Evidence) -> Cause:
    """Returns `found` with a fuller explanation. `anomalies` are its own, and all have the same crash site.

    The text describes the first exit, or the first logged failure if no process exited."""
    times = [crash_time(anomaly, evidence) for anomaly in anomalies]
    timed = {index: time for index, time in enumerate(times) if time is not None}
    if not timed:
        return found
    exits = [index for index in timed if "exit_code" in anomalies[index].details]
    first = min(exits or timed, key=lambda index: timed[index])
    anomaly = anomalies[first]
    crash = _Crash(anomaly, timed[first], evidence)
    origin = _origin(crash, evidence)

    claims = [*origin.claims, crash.sentence(prefix=". " if origin.claims else "")]
    others = sorted({plain(each.details.get("node"), 200) for each in anomalies} - {crash.node})
    if others and crash_error(anomaly):
        claims.append(Claim(text=f". {join_and(others)} failed with the same error"))
    frames = [Claim(text=plain(frame, 400), fact=FRAME) for frame in listing(anomaly.details.get("frames"))]
    clearest_first = [*dict.fromkeys([found.anomalies[first], *found.anomalies])]
    explained = replace(
        cause(found.rule, claims, clearest_first),
        circumstance=CANNOT_RESTART if crash.cannot_restart else "",
        notes=(*frames, *origin.caveats),
    )
    return with_account(explained, Suspects({crash.node: origin.period}, [*origin.events, crash.event()]), evidence)


def outage_cause(position: int, anomaly: StoredAnomaly, evidence: Evidence) -> Cause:
    """Explains why a node or a cluster did not recover, by the last fault since it served a request."""
    node = anomaly.details.get("node")
    nodes = [node] if isinstance(node, str) else evidence.nodes
    outage_ns = whole(anomaly.details.get("time")) or evidence.end_ns
    served_ns = max((time for time in _served_times(nodes, evidence) if time <= outage_ns), default=0)
    who = plain(node or "The cluster", 200)
    text = f"{who} last served a request at {format_time(served_ns)}" if served_ns else f"{who} had served no request"
    claims = [Claim(text=text, fact=LAST_RESPONSE, time=served_ns, until=outage_ns, node=who if node else None)]
    period = (served_ns - NEAR_NS, outage_ns)
    if fault := _last_fault(nodes, *period, evidence):
        claims.append(replace(fault, text=f". {fault.as_sentence()}"))
    if isinstance(node, str):
        until_ns = whole(anomaly.details.get("until")) or evidence.end_ns
        if error := lasting_error(node, claims[-1].span_ns[0], until_ns, evidence):
            claims.append(replace(error, text=f", and then kept logging: {error.text}"))
    return with_account(cause(UNKNOWN, claims, [position]), Suspects(dict.fromkeys(nodes, period)), evidence)


def _served_times(nodes: Sequence[str], evidence: Evidence) -> list[int]:
    return [op.done_ns for op in evidence.operations if op.outcome is EventType.OK and op.node in nodes]


def crash_time(anomaly: StoredAnomaly, evidence: Evidence) -> int | None:
    """Returns the time of an exit, or else that of the log line which reports the crash."""
    time = whole(anomaly.details.get("time"))
    node, number = anomaly.details.get("node"), whole(anomaly.details.get("line"))
    if time is not None or number is None or not isinstance(node, str):
        return time
    lines = evidence.log_lines(node)[number - 1 : number]
    return lines[0].time if lines else None


class _Crash:
    """What is known about a server around the crash that an anomaly reports at `time`."""

    def __init__(self, anomaly: StoredAnomaly, time: int, evidence: Evidence) -> None:
        self._anomaly, self._evidence = anomaly, evidence
        self.node = plain(anomaly.details.get("node"), 200)
        self.error = crash_error(anomaly) or anomaly.text
        self.exits = [_read_exit(each) for each in evidence.exits if each.get("node") == self.node]
        responses = self._response_times()
        self._responded_ns = max((each for each in responses if each < time), default=None)
        self._repeats = self._same_exits(time)
        self.failed_ns = min([time, *(each.time for each in self._repeats)])
        self.healthy_until_ns = self.failed_ns if self._responded_ns is None else self._responded_ns
        self.cannot_restart = len(self._repeats) > 1 and max(responses, default=0) < self._repeats[-1].started
        """True if it exited repeatedly, and has not responded since its last start."""
        self._failed_to_start = self.cannot_restart and (self._responded_ns or 0) < self._repeats[0].started
        """True if even the first of those processes never responded."""

    def _response_times(self) -> list[int]:
        """Returns when the node answered status polls and served requests.

        A client may follow a redirect unnoticed. So if the node seems to have answered a poll while it was down, all
        its polls are disregarded, and likewise for requests."""
        credible = []
        for times in (self._poll_times(), _served_times([self.node], self._evidence)):
            if not any(map(self._was_down, times)):
                credible += times
        return credible

    def _poll_times(self) -> list[int]:
        """Returns when the node answered status polls, except where a restarted server failed right afterwards."""
        timeline = self._evidence.node_timelines.get(self.node)
        states = timeline.states if timeline else ()
        # A state with a line comes from a trace rather than a poll.
        polls = [state.time for state in states if state.role != UNAVAILABLE and not state.line]
        for process in self.exits[1:]:
            answered = {time for time in polls if process.started <= time <= process.time}
            if process.code not in ORDERLY_CODES and answered and process.time - min(answered) < NEAR_NS:
                polls = [time for time in polls if time not in answered]
        return polls

    def _was_down(self, time: int) -> bool:
        return any(old.time + REPLICATION_NS < time < new.started for old, new in pairwise(self.exits))

    def _same_exits(self, time: int) -> list[ServerExit]:
        """Returns all exits since the node last responded that have the exit code of this crash.

        Exits during a fault that restarts the server are no anomalies, so the reported one need not be the first."""
        reported = next((each for each in self.exits if time - REPLICATION_NS <= each.time <= time + NEAR_NS), None)
        if reported is None or reported.code in ORDERLY_CODES:
            return []
        return [each for each in self.exits if each.code == reported.code and each.time >= (self._responded_ns or 0)]

    def sentence(self, prefix: str) -> Claim:
        """Says when the server last responded, and when it failed."""
        verb = "has failed at every start since" if self._failed_to_start else "failed at"
        failed = f"{verb} {format_time(self.failed_ns)}"
        if self._responded_ns is None:
            fact, text = "", f"{prefix}{self.node} {failed}"
        else:
            fact = LAST_RESPONSE
            text = f"{prefix}{self.node} last responded at {format_time(self._responded_ns)}, and {failed}"
        return Claim(text=text, fact=fact, node=self.node, time=self.healthy_until_ns, until=self.failed_ns)

    def event(self) -> Claim:
        """Returns the crash as the last event of its cause's account."""
        if self._failed_to_start:
            text = "failed to start"
        elif self._repeats or "exit_code" in self._anomaly.details:
            text = "crashed"
        else:
            text = "logged the failure"
        if len(self._repeats) > 1:
            text += f", the first of at least {len(self._repeats)} times"
        return Claim(text=text, fact=FAILURE, node=self.node, time=self.failed_ns)


def _read_exit(stored: Mapping[str, Any]) -> ServerExit:
    time, started, code = (whole(stored.get(name)) or 0 for name in ("time", "started", "code"))
    log = [*map(str, listing(stored.get("log")))]
    return ServerExit(node="", code=code, started=started, earliest=time, time=time, log=log)


class _Origin(NamedTuple):
    """What preceded a crash."""

    claims: list[Claim]
    """The beginning of the cause's text."""
    period: tuple[int, int]
    """The period whose faults belong in the cause's account."""
    events: Sequence[Claim] = ()
    """Further events for that account."""
    caveats: Sequence[Claim] = ()


def _origin(crash: _Crash, evidence: Evidence) -> _Origin:
    """Names the damaged file to which the server's errors refer, or else the last fault."""
    faults = _faults_on([crash.node], 0, crash.failed_ns, evidence)
    since_healthy = evidence.during(crash.healthy_until_ns, crash.failed_ns, faults)
    restarted_ns = max((fault.from_ns for fault in since_healthy), default=crash.healthy_until_ns)
    warnings = [line.claim() for line in lines_between(crash.node, WARNING, restarted_ns, crash.failed_ns, evidence)]
    damages = [each for fault in reversed(faults) for each in damage_of(fault, crash.node)]
    if damage := _blamed_damage(damages, crash, " ".join(warning.text for warning in warnings)):
        return _origin_in_file(damage, warnings, crash, evidence)
    return _origin_in_fault(damages, crash, evidence)


def _origin_in_file(damage: Damage, warnings: Sequence[Claim], crash: _Crash, evidence: Evidence) -> _Origin:
    fault = fault_event(damage.fault, crash.node, evidence)
    earlier, events = _disk_error_before(fault, crash, evidence)
    claims = [replace(fault, text=f"{fault.as_sentence()}, and {damage.text}"), *earlier]
    mentions = [each for each in warnings if names_file(each.text, damage.path) and each.text not in crash.error]
    if mentions:
        claims.append(replace(mentions[0], text=f". It then logged: {mentions[0].text}"))
        events.append(mentions[0])
    suspected = [damage]
    # Errors seldom name a missing file. So unless they name the damaged one, the files that the fault lost are
    # suspected too.
    if not mentions and not names_file(crash.error, damage.path):
        suspected += [each for each in damage_of(damage.fault, crash.node) if each.only_under_posix]
    damaged_ns, _ = fault.span_ns  # later faults only delayed the crash
    return _Origin(claims, (damaged_ns, damaged_ns), events, caveats_of(suspected))


def _origin_in_fault(damages: Sequence[Damage], crash: _Crash, evidence: Evidence) -> _Origin:
    """Names the last fault on the node or on a service that it uses, preferring one since the node was healthy."""
    nodes = [crash.node, *_dependencies(crash.node, evidence)]
    recent = (crash.healthy_until_ns - NEAR_NS, crash.failed_ns)
    fault = _last_fault(nodes, *recent, evidence)
    if fault is None:
        fault = _last_fault(nodes, 0, crash.failed_ns, evidence, crashes_first=False)
    if fault is None:
        return _Origin([], recent)
    earlier, events = _disk_error_before(fault, crash, evidence)
    lost_files = [each for each in damages if each.fault.id == (fault.fault or "") and each.only_under_posix]
    return _Origin([replace(fault, text=fault.as_sentence()), *earlier], recent, events, caveats_of(lost_files))


def _faults_on(nodes: Sequence[str], begin: int, end: int, evidence: Evidence) -> list[Fault]:
    return [fault for fault in evidence.during(begin, end) if {*nodes} & {*victims(fault)}]


def _dependencies(node: str, evidence: Evidence) -> list[str]:
    """Returns the nodes of the roles that this node calls."""
    own = [each for each in mappings(evidence.run.get("topology")) if each.get("name") == node]
    called = [role for each in own for role in listing(each.get("calls"))]
    return [name for name, role in evidence.roles.items() if role in called]


def _last_fault(
    nodes: Sequence[str], begin: int, end: int, evidence: Evidence, *, crashes_first: bool = True
) -> Claim | None:
    """Returns the last fault on any of the nodes in a period. Confirmed faults are preferred, then crashes."""
    faults = _faults_on(nodes, begin, end, evidence)
    faults = [fault for fault in faults if fault.effective] or faults
    if crashes_first:
        faults = [fault for fault in faults if crash_effect(fault)] or faults
    if not faults:
        return None
    last = faults[-1]
    return fault_event(last, next(node for node in nodes if node in victims(last)), evidence)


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


def _blamed_damage(damages: Sequence[Damage], crash: _Crash, warnings: str) -> Damage | None:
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


def _disk_error_before(fault: Claim, crash: _Crash, evidence: Evidence) -> tuple[list[Claim], list[Claim]]:
    """Looks for a disk error before a fault, since a restart often only reveals the harm that such an error did.

    Returns a clause about the error for the text, and the exit that it caused for the account. Either may be empty."""
    begin = 0 if crash.cannot_restart else crash.healthy_until_ns - NEAR_NS
    earlier = evidence.during(begin, fault.span_ns[0] - 1, _faults_on([crash.node], 0, crash.failed_ns, evidence))
    disk_errors = [each for each in earlier if str(each.details.get("shape")) in DISK_ERRORS]
    if not disk_errors:
        return [], []
    error = fault_event(disk_errors[-1], crash.node, evidence)
    clause = replace(error, text=f"; earlier, {error.moment}, {crash.node} {error.text}")
    for exited in crash.exits:
        if disk_errors[-1].overlaps(exited.time, exited.time) and exited.code not in ORDERLY_CODES:
            logged = exited.crash()
            if logged:
                return [clause], [Claim(text=f"exited: {plain(logged.error, 200)}", node=crash.node, time=exited.time)]
    return [clause], []
