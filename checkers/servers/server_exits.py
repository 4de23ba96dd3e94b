"""Decides whether a server's exit was a crash of its own, or the result of a fault. There are three steps:

1. `downtimes` turns each fault into a `Downtime`, the period in which it may end a server's process.
2. `is_crash` compares an exit with the downtimes. One *covers* the exit if the node and the time fit, and has *caused*
   it if the manner of the exit fits too.
3. `check_exits` reports the crashes, each with the reason from its process's part of the log.

For example, n1 is killed at 2 s, and the healing starts a new process at 5 s, which exits with code 1. The downtime
covers both exits, but caused only the first. The second is a crash, even if the next start succeeds.

A fault that does not stop servers explains an exit only with a record that it affected that process, and `check_exits`
then says so:

    a disk fault         failed one of its calls
    a damaged file       was there when it started, or an earlier process had accepted the damage
    a removal            took its node out of the cluster; a transfer of the leadership does not

Without such a record, as for a user's fault, the declared effects decide.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from math import inf
from operator import attrgetter
from typing import Any, Final

import msgspec

from raftstorm.checkers.cluster.damage import damaged_targets, restored_targets
from raftstorm.checkers.cluster.fault_intervals import (
    FORCED,
    HEAL,
    KILLED,
    TOOK_EFFECT,
    FaultInterval,
    Moment,
    evidence_with,
    fault_intervals,
)
from raftstorm.checkers.cluster.period_index import PeriodIndex
from raftstorm.checkers.cluster.version_changes import version_changes
from raftstorm.checkers.events import FINAL_RESTART, Event, EventType
from raftstorm.checkers.faults.effects import (
    CHILD,
    CRASHES,
    SILENT,
    Effect,
    Effects,
    declaration_advice,
    declared_effects,
    effects_of,
)
from raftstorm.checkers.faults.fault_event import FaultEvent
from raftstorm.checkers.promises import NO_CRASHES
from raftstorm.checkers.servers.stack_traces import Crash, bounded, last_crash, last_words
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

ORDERLY_CODES: Final = (None, 0, 137, 143)
"""The exit codes of a server that shut down or was killed, rather than panicked."""
NAME: Final = "server-exits"
SILENT_FOR: Final = "silent_for_s"
"""The evidence key of a server that was killed, because it did not respond for this long after its disk's repair."""
READ_ONLY_FOR: Final = "read_only_for_s"
"""The same for a server that responded, but accepted no write."""
FAILED_CALLS: Final = "failed_calls"
"""The evidence key of a disk's repair that counts the server's calls which the fault has failed."""
UNRESPONSIVE: Final = "unresponsive"
"""The evidence key of a server whose process runs, but does not respond."""
MAX_FAILED_STARTS: Final = 10
"""A healing that the end of the run cut short has failed if a server has exited at this many starts."""
SUPERVISED: Final = "supervisor_restart_s"
"""The evidence key of a server that was running again this long after a kill, although the run had not started it."""
UNHANDLED: Final = "unhandled"
"""The evidence key of a service whose main process has no handler for its stop signal."""
MAKES_SERVERS_QUIT: Final = frozenset({Effect.IMPAIRS_DISK, Effect.DAMAGES_FILES, Effect.CHANGES_MEMBERSHIP})
"""A correct server may respond to these effects by exiting, or by refusing to start."""
_STOPS: Final = frozenset({Effect.STOPS_PROCESS, Effect.RESTARTS_PROCESS})
QUIT_DELAY_NS: Final = 10_000_000_000
"""How long after healing a server may still be on its way out, for example while it writes a core dump."""
QUOTED_LINES: Final = 3
QUOTED_CHARACTERS: Final = 300
"""The limits for quoting the end of a log. The last line is always quoted."""
RECENT_NS: Final = 10_000_000_000
"""The report of a crash mentions a fault that ended at most this long before it."""
MAX_REPORTED: Final = 10
_SIGNALLED: Final = 128
"""Shells and container engines add this to the number of the signal that ended a process."""
_ABORTED: Final = _SIGNALLED + 6
_SIGNALS: Final = {
    1: "HUP", 2: "INT", 3: "QUIT", 4: "ILL", 5: "TRAP", 6: "ABRT", 7: "BUS", 8: "FPE", 9: "KILL",
    11: "SEGV", 13: "PIPE", 14: "ALRM", 15: "TERM", 24: "XCPU", 25: "XFSZ", 31: "SYS",
}  # fmt: skip
_PROGRAM_ERRORS: Final = frozenset(_SIGNALLED + number for number in (4, 6, 7, 8, 11))
"""SIGILL, SIGABRT, SIGBUS, SIGFPE and SIGSEGV. A request to stop does not explain these."""
_DISK_EVIDENCE: Final = ("probe", "call", "repaired")
"""The evidence keys that show a fault to be one of the harness's own disk, which records the calls that it fails."""
_DISK_FULL: Final = "no space left on device"


class ServerExit(msgspec.Struct, frozen=True, kw_only=True):
    """The end of one server process, as stored under `exits` in run.json. Times are nanoseconds of the run."""

    node: str
    code: int | None
    """The exit code as a shell reports it, or None if the process is simply gone."""
    started: int
    earliest: int
    time: int
    """The process ended between `earliest` and `time`."""
    log: list[str] = []
    """The last lines that it logged."""
    repeated: bool = False
    """True if the run gave up on the server here, because its starts kept ending in the same stack trace."""
    expected: bool = False
    """True if the server exits by design: the system declares this code, or a restart policy provides for it."""
    faulty_dependencies: list[str] | None = None
    """Set if the exit is expected because of a restart policy. It lists the nodes that the service depends on and that
    had a fault, and is empty for an exit during startup."""
    had_failed_call: bool | None = None
    """Whether a faulty disk failed a call of this process, unless it was killed. None if that was not recorded."""

    def was_running(self, moment: Moment) -> bool:
        """Returns whether the process may have existed at that time. Its start is as uncertain as its end."""
        return self.started - (self.time - self.earliest) <= moment.latest and moment.earliest <= self.time

    @property
    def signalled(self) -> bool:
        return self.code is not None and self.code - _SIGNALLED in _SIGNALS

    @property
    def how(self) -> str:
        if self.code is None:
            return "exited with an unknown status"
        if self.signalled:
            return f"was terminated by signal {self.code - _SIGNALLED} (SIG{_SIGNALS[self.code - _SIGNALLED]})"
        return f"exited with code {self.code}"

    @property
    def silent_site(self) -> str:
        """Takes the place of `Crash.site` if the log shows no error."""
        return f"exit code {self.code} without an error message" if self.code and not self.signalled else self.how

    def crash(self, log: Sequence[str] = ()) -> Crash | None:
        """Returns the reason for the exit. `log` is a longer part of the process's log than its last lines."""
        lines = [line.rstrip() for line in log or self.log]
        while lines and not lines[-1]:
            lines.pop()
        return last_crash(lines, gave_up=bool(self.code) and not self.signalled)

    def describe(self, circumstance: str = "", log: Sequence[str] = ()) -> str:
        """Returns a sentence with the time, the exit code or signal, and the reason or else the end of the log."""
        lines = [line.strip() for line in self.log if line.strip()][-QUOTED_LINES:]
        while len(lines) > 1 and sum(map(len, lines)) > QUOTED_CHARACTERS:
            del lines[0]
        tail = f"Its log ends with: {bounded(' / '.join(lines))}" if lines else "Its log is empty."
        if (crash := self.crash(log)) is not None:
            where = f" (at {crash.location})" if crash.location else ""
            tail = f"It logged: {bounded(crash.error.strip())}{where}"
        return f"at {max(self.time, 0) / 1e9:.3f} s: {self.node} {self.how}{circumstance}. {tail}"


@dataclass
class Downtime:
    """The period in which one fault may take servers down."""

    targets: Sequence[str]
    effects: Effects
    begin: int
    healing: int | None = None
    """When its healing began, if it has. From then on, the fault kills nothing more."""
    end: int | None = None
    """When its healing succeeded, if it has."""
    stayed_down: bool = False
    """True if an attempt to bring the servers back failed."""
    graceful: bool = False
    """True if it asked the servers to stop, rather than killing them."""
    kills_child: bool = False
    """True if it kills only a child process. The parent may then take a while to stop the others, and exit."""
    undeclared_kind: str | None = None
    """The kind of the fault, if it declares no effects, so that they are only assumed."""
    records_calls: bool = False
    """True for a fault of the harness's own disk."""
    spared: Set[str] = frozenset()
    """The targets on which that disk has failed no call."""
    damaged: Set[str] = frozenset()
    restored: Set[str] = frozenset()
    """Those of the `damaged` targets that have got their files back as they were."""
    is_mild: bool = False
    """True if it only slows a disk down or transfers the leadership, whatever its `effects` allow."""
    kills: Mapping[str, Sequence[Moment]] | None = None
    """When it killed each server, if it did so repeatedly and has recorded that."""

    def covers(self, exited: ServerExit) -> bool:
        """Returns True for an exit of a target during the period."""
        if exited.node not in self.targets or exited.time < self.begin:
            return False
        delay_ns = QUIT_DELAY_NS if self.effects & MAKES_SERVERS_QUIT or self.kills_child else 0
        return self.end is None or exited.earliest <= self.end + delay_ns

    def may_make_quit(self, node: str) -> bool:
        """Returns whether the fault may have given some process on a node a reason to exit, by its own record."""
        if self.is_mild or node not in self.targets or not self.effects & MAKES_SERVERS_QUIT:
            return False
        return node in self.damaged or node not in self.spared

    def was_healing_at_start(self, exited: ServerExit) -> bool:
        """Returns whether the healing had begun by the time that the process started."""
        return self.healing is not None and exited.started > self.healing

    def was_disk_repaired_at_start(self, exited: ServerExit) -> bool:
        """Returns whether this is a disk fault that left the process a working disk and undamaged files."""
        only_impairs_disk = (self.effects & MAKES_SERVERS_QUIT) == {Effect.IMPAIRS_DISK}
        return only_impairs_disk and self.was_healing_at_start(exited)

    def caused(self, exited: ServerExit) -> bool:
        """Returns whether this fault accounts for an exit that it covers. The first case that applies decides."""
        if exited.had_failed_call is None:
            return self._may_have_caused(exited)
        if self.is_mild:
            return False
        if exited.code in (None, KILLED) or self.reason_to_quit(exited):
            return True
        if self.kills is not None:
            return any(map(exited.was_running, self.kills.get(exited.node, ())))
        return bool(self.effects & _STOPS) and self._has_stopped(exited)

    def reason_to_quit(self, exited: ServerExit) -> str:
        """Says why a correct server might have exited by itself, or returns an empty string."""
        if self.is_mild or (self.end is not None and exited.started > self.end and not exited.had_failed_call):
            return ""
        if self.records_calls and exited.had_failed_call:
            return "its disk had failed one of its calls"
        if exited.node in self.damaged and not (exited.node in self.restored and self.was_healing_at_start(exited)):
            return "a fault had damaged its files"
        if Effect.CHANGES_MEMBERSHIP in self.effects and exited.code not in _PROGRAM_ERRORS - {_ABORTED}:
            return "a fault had changed its membership"
        if Effect.IMPAIRS_DISK in self.effects and not (self.records_calls or self.was_healing_at_start(exited)):
            return "a fault was declared to impair its disk"
        return ""

    def _has_stopped(self, exited: ServerExit) -> bool:
        if self.graceful and exited.code in _PROGRAM_ERRORS:
            return False
        return not self.was_healing_at_start(exited)  # a process that the healing started must stay up

    def _may_have_caused(self, exited: ServerExit) -> bool:
        """Decides by the declared effects alone."""
        if exited.code in (None, KILLED):
            return True
        is_healed = self.end is not None and exited.started > self.end
        if (self.stayed_down or is_healed) and self.was_disk_repaired_at_start(exited):  # it must start on a good disk
            return False
        return bool(self.effects & MAKES_SERVERS_QUIT) or self._has_stopped(exited)


def _is_graceful_stop(event: Event) -> bool:
    return bool(evidence_with(event, FORCED))  # such a stop always records whether it had to be forced


def downtimes(nemesis: Iterable[Event], effects: Effects = CRASHES | MAKES_SERVERS_QUIT) -> list[Downtime]:
    """Returns the periods of the faults, and of the final restart, that can make a server exit or have `effects`."""
    events = [event for event in nemesis if isinstance(event.value, dict)]
    faults = fault_intervals(events, FaultInterval)
    final_heal_failed = any(event.f == HEAL and event.type is EventType.FAIL for event in events)
    periods = [
        _downtime(fault, final_heal_failed)
        for fault in faults
        if fault.effects & effects
        if fault.in_force or fault.deviation is None  # a failure without that record may have done something
    ]
    if restart := [event for event in events if event.f == FINAL_RESTART]:
        periods.append(_final_downtime(restart[0], restart[-1]))
    return periods


def _downtime(fault: FaultInterval, final_heal_failed: bool) -> Downtime:
    """Returns a fault's period. The final heal is the one that ends all faults after the main phase."""
    request, injection_result = fault.events[0], fault.begun
    targets, effects = FaultEvent.of(request).targets, effects_of(request)
    heals = fault.healings
    heal_failed = any(event.type is EventType.FAIL for event in heals)

    if heals and heals[-1].type is EventType.OK:
        end = heals[-1].time
    elif injection_result is None or injection_result.type is not EventType.FAIL:  # the fault is still active
        end = None
    elif final_heal_failed and effects.isdisjoint(MAKES_SERVERS_QUIT):
        # A kill failed, and so did the final heal. The server may have been exiting at every start, so that there was
        # nothing to kill. The fault therefore excuses no process that started after the request.
        return Downtime(
            targets, effects, request.time, healing=request.time, end=injection_result.time, stayed_down=True
        )
    else:  # the harness undoes a failed injection at once
        end = None if heal_failed else injection_result.time
    return Downtime(
        targets,
        effects,
        request.time,
        healing=heals[0].time if heals else None,
        end=end,
        stayed_down=heal_failed,
        graceful=any(map(_is_graceful_stop, fault.recorded)),
        kills_child=fault.in_force and bool(fault.details.get(CHILD)),
        undeclared_kind=fault.kind if declared_effects(request) is None else None,
        records_calls=any(evidence_with(event, key) for event in fault.recorded for key in _DISK_EVIDENCE),
        spared=_without_failed_calls(heals),
        damaged=damaged_targets(fault),
        restored=restored_targets(fault),
        is_mild=declared_effects(request) is not None and _is_mild(effects, fault.details),
        kills=_recorded_kills(heals),
    )


def _is_mild(effects: Effects, details: Mapping[str, Any]) -> bool:
    if effects == {Effect.IMPAIRS_DISK}:
        return details.get("shape") in ("slow", "stall")
    return effects == {Effect.CHANGES_MEMBERSHIP} and "to" in details


def _without_failed_calls(heals: Sequence[Event]) -> set[str]:
    counts = [
        (node, each[FAILED_CALLS]) for event in heals for node, each in evidence_with(event, FAILED_CALLS).items()
    ]
    return {node for node, _ in counts} - {node for node, count in counts if count}


def _recorded_kills(heals: Sequence[Event]) -> dict[str, list[Moment]] | None:
    kills: dict[str, list[Moment]] = {}
    for evidence in (event.evidence for event in heals if isinstance(event.evidence, dict)):
        for kill in evidence.get("kills", ()):
            for node, times in kill.get(TOOK_EFFECT, {}).items():
                kills.setdefault(node, []).append(Moment(*times))
    return kills or None


def _final_downtime(request: Event, latest: Event) -> Downtime:
    """Returns the period of the final restart. That kills and starts in one action, so its healing begins at once."""
    return Downtime(
        FaultEvent.of(request).targets,
        effects_of(request),
        request.time,
        healing=request.time,
        end=latest.time if latest.type is EventType.OK else None,
        stayed_down=latest.type is EventType.FAIL,
        graceful=_is_graceful_stop(latest),
    )


def is_crash(exited: ServerExit, periods: Iterable[Downtime]) -> bool:
    """Returns True unless the exit is by design, or was caused by a fault."""
    covering = [period for period in periods if period.covers(exited)]
    stayed_down = exited.repeated or any(period.stayed_down for period in covering)
    causes = [period for period in covering if period.caused(exited)]
    if stayed_down:  # whichever fault's healing failed, a disk that had been repaired is no excuse
        causes = [period for period in causes if not period.was_disk_repaired_at_start(exited)]
    return not (exited.expected or causes)


def split_logs(exits: Sequence[ServerExit], logs: Mapping[str, str]) -> Iterator[tuple[ServerExit, list[str], int]]:
    """Yields each exit, the lines that its process logged, and the number of lines before those.

    All processes of a node write to one log. It is cut after the last lines that were recorded with each exit."""
    lines_of = {node: logs.get(node, "").splitlines() for node in {exited.node for exited in exits}}
    consumed = dict.fromkeys(lines_of, 0)
    for exited in exits:
        lines, begin = lines_of[exited.node], consumed[exited.node]
        end = _end_of_process(exited, lines, begin)
        consumed[exited.node] = end
        yield exited, lines[begin:end], begin


def _as_recorded(line: str) -> str:
    """An exit's record may lack the end of a long line, and its tabs and colours."""
    line = line[:QUOTED_CHARACTERS]
    return (line if line.isprintable() else "".join(filter(str.isprintable, line))).strip()[:200]


def _end_of_process(exited: ServerExit, lines: Sequence[str], begin: int) -> int:
    """Returns the position after the lines that were recorded with an exit, or `begin` if the log lacks them."""
    tail = [*filter(None, map(_as_recorded, exited.log))]
    if not tail:
        return begin
    recent = deque[str](maxlen=len(tail))
    for number in range(begin, len(lines)):
        if line := _as_recorded(lines[number]):
            recent.append(line)
            if line == tail[-1] and list(recent) == tail:
                return number + 1
    return begin


def process_log(exited: ServerExit, exits: Sequence[ServerExit], log: str) -> list[str]:
    """Returns the part of a node's log that one of its `exits` ends."""
    return next((lines for each, lines, _ in split_logs(exits, {exited.node: log}) if each == exited), [])


def check_exits(exits: Sequence[ServerExit], nemesis: Iterable[Event], logs: Mapping[str, str] | None = None) -> Result:
    """Reports the crashes among a run's exits.

    The verdict is only unknown if a disk was full without any fault, or a server failed during an undeclared fault."""
    events = list(nemesis)
    periods = downtimes(events)
    for period in periods:
        if period.end is None:
            starts = Counter(each.node for each in exits if period.covers(each) and not period.caused(each))
            period.stayed_down |= max(starts.values(), default=0) >= MAX_FAILED_STARTS
    by_time = PeriodIndex(periods, lambda each: (each.begin, inf if each.end is None else each.end + QUIT_DELAY_NS))
    warnings = _forced_stop_warnings(events)  # keyed by their subject, so that each is mentioned once
    warnings |= _supervisor_warning(events)
    anomalies, unknown_reason = [], None
    for exited, log, lines_before in split_logs(sorted(exits, key=lambda exited: exited.time), logs or {}):
        periods = [*by_time.overlapping(exited.earliest, exited.time)]
        causes = [period for period in periods if period.covers(exited) and period.caused(exited)]
        if is_crash(exited, periods):
            if any(_DISK_FULL in line.lower() for line in exited.log):
                unknown_reason = f"a disk is full, which no fault caused: {exited.describe()}"
            else:
                anomalies.append(_anomaly(exited, events, log, lines_before))
        elif not causes:
            warnings.setdefault(exited.node, f"{_why_no_crash(exited)} {exited.describe(log=log)}")
        elif all(cause.undeclared_kind for cause in causes):
            kind = str(causes[0].undeclared_kind)
            text = f"An exit of {exited.node} during a {kind} fault was not counted as a crash."
            if exited.had_failed_call is not None and exited.code not in ORDERLY_CODES:
                unknown_reason = (
                    f"a {kind} fault declares no effects, and may or may not explain an exit {exited.describe()}"
                )
            warnings.setdefault(kind, f"{text} {declaration_advice(kind)}")
        elif excuse := _excuse(exited, causes):
            text = f"An exit was not counted as a crash, because {excuse}, {exited.describe(log=log)}"
            warnings.setdefault(f"{exited.node}: {excuse}", text)
    verdict = Verdict.UNKNOWN if unknown_reason else Verdict.VALID
    return Result(
        checker=NAME,
        verdict=Verdict.INVALID if anomalies else verdict,
        anomalies=first_of_each_node(anomalies, MAX_REPORTED),
        reason=unknown_reason,
        operations=len(exits),
        details={
            "promise": "No server exits unless a fault makes it.",
            "warnings": list(warnings.values()),
            "unit": "server exit",
        },
        promises=(NO_CRASHES,),
    )


def _excuse(exited: ServerExit, causes: Sequence[Downtime]) -> str:
    """Says why a server could exit by itself. It is empty if a fault has ended the process."""
    if exited.had_failed_call is None or exited.code in (None, KILLED):
        return ""
    if any(cause.kills_child for cause in causes):
        return "a fault had killed its child process"
    if any(cause.effects & _STOPS and not cause.was_healing_at_start(exited) for cause in causes):
        return ""
    return next(filter(None, (cause.reason_to_quit(exited) for cause in causes)), "")


def _supervisor_warning(nemesis: Iterable[Event]) -> dict[str, str]:
    for event in nemesis:
        for node, evidence in evidence_with(event, SUPERVISED).items():
            text = f"A supervisor restarted {node} within {evidence[SUPERVISED]} s, which ended the {event.f} fault."
            return {SUPERVISED: f"{text} To test longer outages, turn its automatic restarts off."}
    return {}


def _forced_stop_warnings(nemesis: Iterable[Event]) -> dict[str, str]:
    """Returns warnings about servers that had to be killed because they did not exit: the last one for each cause."""
    warnings = {}
    for event in nemesis:
        for node, evidence in evidence_with(event, SILENT_FOR).items():
            warnings[SILENT_FOR] = (
                f"{node} neither exited at a disk error nor responded within {evidence[SILENT_FOR]} s of the repair, "
                "so it was killed."
            )
        for node, evidence in evidence_with(event, READ_ONLY_FOR).items():
            warnings[READ_ONLY_FOR] = (
                f"{node} kept running after a disk error, but writes still failed {evidence[READ_ONLY_FOR]} s after "
                "the repair, so it was restarted."
            )
        for node, evidence in evidence_with(event, FORCED).items():
            if evidence[FORCED] and evidence.get(UNHANDLED):
                warnings[UNHANDLED] = (
                    f"{node} was killed, because its main process does not handle its stop signal. If `docker stop` "
                    "works, it may do so only as PID 1, which it is not here. Start it from a script with your own "
                    "commands for STOP and START: trap 'STOP' TERM; START & wait"
                )
            elif evidence[FORCED]:
                warnings[FORCED] = (
                    f"{node} was killed, because it was still running {evidence.get('waited_s')} s after its stop "
                    "signal. Check that the signal reaches the server, or raise the grace period."
                )
    return warnings


def _why_no_crash(exited: ServerExit) -> str:
    """Returns the start of a warning, which `ServerExit.describe` continues with "at 3.000 s: ..."."""
    if (faulty := exited.faulty_dependencies) is None:
        return "A server exited by design"
    occasion = f"after a fault on {' and '.join(faulty)}" if faulty else "during startup"
    return f"A service relied on its restart policy {occasion},"


def _anomaly(exited: ServerExit, nemesis: Sequence[Event], log: Sequence[str], lines_before: int) -> Anomaly:
    crash = exited.crash(log)
    details = {
        "node": exited.node,
        "time": exited.time,
        "at_ns": exited.time,
        "exit_code": exited.code,
        "log": exited.log,
        "log_range": [lines_before + 1, lines_before + len(log)],
        "how": exited.how,
        "version_change": _after_upgrade(exited, nemesis).strip(),
        **(crash.details if crash else {"site": _unrecognized_site(exited, log), "frames": []}),
    }
    return Anomaly(kind="node-failed", text=exited.describe(_describe_context(exited, nemesis), log), details=details)


def _unrecognized_site(exited: ServerExit, log: Sequence[str]) -> str:
    """If a server gave up, an unusual last line may be its error, whatever its words."""
    words = last_words(log or exited.log) if exited.code and not exited.signalled else ""
    return f"exit code {exited.code} after logging {words}" if words else exited.silent_site


def _describe_context(exited: ServerExit, nemesis: Sequence[Event]) -> str:
    """Names the node's last change of version, or else the last fault that hit it just before the exit.

    The result continues the sentence "n1 exited with code 1", as in " during the pause at 3.0 s". It may be empty."""
    if upgrade := _after_upgrade(exited, nemesis):
        return upgrade
    faults = (fault for fault in fault_intervals(nemesis, FaultInterval) if exited.node in fault.names("targets"))
    recent = [fault for fault in faults if fault.effective and fault.overlaps(exited.time - RECENT_NS, exited.earliest)]
    if not recent:
        return ""
    if active := [fault for fault in recent if fault.until_ns >= exited.time]:
        last = max(active, key=lambda fault: fault.from_ns)
        was_being_healed = last.end is not None and last.end.time < exited.time
        return f" while {last.phrase} was being healed" if was_being_healed else f" during {last.phrase}"
    last = max(recent, key=attrgetter("until_ns", "from_ns"))
    if last.details.get(SILENT):  # it never ends
        return f" after {last.phrase}"
    return f", {(exited.time - last.until_ns) / 1e9:.1f} s after {last.phrase} ended"


def _after_upgrade(exited: ServerExit, nemesis: Sequence[Event]) -> str:
    on_node = [change for change in version_changes(nemesis) if change.node == exited.node]
    earlier = [change for change in on_node if change.time <= exited.time]
    return f" after its {earlier[-1].describe()}" if earlier else ""


def first_of_each_node(crashes: Sequence[Anomaly], most: int) -> list[Anomaly]:
    """Limits the repeats, but keeps the first crash at each site of each node, up to `most` for one node.

    Neither a crash loop nor a node that is allowed to crash may push out the others."""
    sites = [(crash.details["node"], crash.details.get("site")) for crash in crashes]
    firsts: dict[str, dict[str | None, int]] = {}
    for position, (node, site) in enumerate(sites):
        firsts.setdefault(node, {}).setdefault(site, position)
    kept = {position for own in firsts.values() for position in [*own.values()][:most]}
    repeats = [position for position in range(len(crashes)) if position not in kept]
    return [crashes[position] for position in sorted([*kept, *repeats[: max(0, most - len(kept))]])]


def exit_advice(results: Iterable[Result]) -> list[str]:
    """Returns a remark on how to declare an exit, if a server has crashed with an ordinary exit code.

    SIGABRT counts as one, because runtimes such as .NET abort on any unhandled exception."""
    exit_results = [result for result in results if result.checker == NAME]
    codes = [crash.details["exit_code"] for result in exit_results for crash in result.anomalies]
    ordinary = [code for code in codes if code is not None and (code < _SIGNALLED or code == _ABORTED)]
    if not ordinary:
        return []
    return [f"If the server exits by design, add {ordinary[0]} to the client's expected_exit_codes."]
