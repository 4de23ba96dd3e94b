"""Decides whether a server's exit was a crash of its own, or the result of a fault.

A fault explains an exit on one of its targets between its injection and its healing, if it has such an effect. A fault
that only kills does not explain the exit of the process that healing starts afterwards: that server cannot recover.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from raftstorm.checkers.cluster.fault_intervals import FORCED, HEAL, KILLED, FaultInterval, fault_intervals
from raftstorm.checkers.cluster.version_changes import version_changes
from raftstorm.checkers.events import FINAL_RESTART, Event, EventType
from raftstorm.checkers.fault_effects import (
    CHILD,
    CRASHES,
    Effect,
    Effects,
    declaration_advice,
    declared_effects,
    effects_of,
)
from raftstorm.checkers.servers.stack_traces import Crash, bounded, last_crash
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

ORDERLY_CODES: Final = (None, 0, 137, 143)
"""A server that was killed or that shut down has not panicked."""
NAME: Final = "server-exits"
SILENT_FOR: Final = "silent_for_s"
"""The evidence key of a server that was killed, because it did not respond for this long after its disk's repair."""
MAKES_SERVERS_QUIT: Final = frozenset({Effect.IMPAIRS_DISK, Effect.DAMAGES_FILES, Effect.CHANGES_MEMBERSHIP})
"""A correct server may respond to these effects by exiting, or by refusing to start."""
QUIT_DELAY_NS: Final = 10_000_000_000
"""How long after healing a server may still be on its way out, for example while it writes a core dump."""
QUOTED_LINES: Final = 3
QUOTED_CHARACTERS: Final = 300
"""Earlier lines are left out beyond this length."""
RECENT_NS: Final = 10_000_000_000
"""A crash names a fault that ended at most this long before it."""
MAX_REPORTED: Final = 10
_SIGNALLED: Final = 128
"""Shells and container engines add this to the number of the signal that ended a process."""
_SIGNALS: Final = dict(enumerate(("HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL"), 1)) | {
    11: "SEGV", 13: "PIPE", 14: "ALRM", 15: "TERM", 24: "XCPU", 25: "XFSZ", 31: "SYS",
}  # fmt: skip
_PROGRAM_ERRORS: Final = frozenset(_SIGNALLED + number for number in (4, 6, 7, 8, 11))
"""SIGILL, SIGABRT, SIGBUS, SIGFPE and SIGSEGV. A request to stop does not explain these."""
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
    expected: bool = False
    """True if the server exits by design: the system declares this code, or a restart policy provides for it."""
    faulty_dependencies: list[str] | None = None
    """If it relies on its restart policy, the nodes that it needs and that had a fault. It is empty during startup."""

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
        """The site of a crash without an error. It differs from that of earlier releases, which recognized fewer."""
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
    """The period in which one fault may take servers down. None means "not yet"."""

    targets: Sequence[str]
    effects: Effects
    begin: int
    undeclared_kind: str | None = None
    """The kind of the fault, if its effects are only assumed."""
    healing: int | None = None
    """From this time on, the fault kills nothing more."""
    end: int | None = None
    heal_failed: bool = False
    graceful: bool = False
    kills_child: bool = False
    """A parent may then shut down its other children, which takes a while, and exit."""

    def covers(self, exited: ServerExit) -> bool:
        if exited.node not in self.targets or exited.time < self.begin:
            return False
        delay_ns = QUIT_DELAY_NS if self.effects & MAKES_SERVERS_QUIT or self.kills_child else 0
        return self.end is None or exited.earliest <= self.end + delay_ns

    def caused(self, exited: ServerExit) -> bool:
        """Returns whether this fault accounts for an exit that it covers."""
        if exited.code in (None, KILLED):
            return True
        if self.effects & MAKES_SERVERS_QUIT:
            # A server may exit at a disk error, but must be able to start again if its files were not damaged.
            return not (self.heal_failed and self.was_repaired_before(exited))
        if self.graceful and exited.code in _PROGRAM_ERRORS:
            return False
        return self.healing is None or exited.started <= self.healing

    def was_repaired_before(self, exited: ServerExit) -> bool:
        """Returns whether this fault impaired a disk, which worked again when the process started."""
        only_impairs_disk = self.effects & MAKES_SERVERS_QUIT == {Effect.IMPAIRS_DISK}
        return only_impairs_disk and self.healing is not None and exited.started > self.healing


def _stops(event: Event, key: str = FORCED) -> dict[str, dict[str, Any]]:
    """Returns the evidence of an event's graceful stops, or of those with another key, by node."""
    by_node = event.evidence if isinstance(event.evidence, dict) else {}
    return {node: seen for node, seen in by_node.items() if isinstance(seen, dict) and key in seen}


def downtimes(nemesis: Iterable[Event]) -> list[Downtime]:
    """Returns the periods of the faults, and of the final restart, that can make a server exit."""
    events = [event for event in nemesis if isinstance(event.value, dict)]
    faults = fault_intervals(events, FaultInterval)
    never_healed = any(event.f == HEAL and event.type is EventType.FAIL for event in events)
    periods = [
        _downtime(fault, never_healed)
        for fault in faults
        if effects_of(fault.recorded[0]) & (CRASHES | MAKES_SERVERS_QUIT)
    ]
    if restart := [event for event in events if event.f == FINAL_RESTART]:
        periods.append(_final_downtime(restart[0], restart[-1]))
    return periods


def _downtime(fault: FaultInterval, never_healed: bool) -> Downtime:
    request = fault.recorded[0]
    heals = [event for event in fault.recorded if event.value.get("action") == "end"]
    targets, effects = request.value.get("targets", ()), effects_of(request)
    end = None
    if heals and heals[-1].type is EventType.OK:
        end = heals[-1].time
    elif fault.begun is not None and fault.begun.type is EventType.FAIL:
        end = fault.begun.time  # an injection that fails is undone at once
        if never_healed and not effects & MAKES_SERVERS_QUIT:
            # It may have found nothing to kill, because the server was already exiting at every start.
            return Downtime(targets, effects, request.time, healing=request.time, end=end, heal_failed=True)
    heal_failed = any(event.type is EventType.FAIL for event in heals)
    return Downtime(
        targets,
        effects,
        request.time,
        undeclared_kind=fault.kind if declared_effects(request) is None else None,
        healing=heals[0].time if heals else None,
        end=None if heal_failed and heals[-1].type is not EventType.OK else end,
        heal_failed=heal_failed,
        graceful=any(map(_stops, fault.recorded)),
        kills_child=bool(fault.details.get(CHILD)),
    )


def _final_downtime(request: Event, latest: Event) -> Downtime:
    """The final restart is a single action, so it heals from its beginning."""
    return Downtime(
        request.value.get("targets", ()),
        effects_of(request),
        request.time,
        healing=request.time,
        end=latest.time if latest.type is EventType.OK else None,
        heal_failed=latest.type is EventType.FAIL,
        graceful=bool(_stops(latest)),
    )


def is_crash(exited: ServerExit, periods: Iterable[Downtime]) -> bool:
    """Returns whether a server exited by itself.

    After a kill, a server may need several attempts to start, for example until a peer is back. An ordinary exit code
    is therefore a crash only if the attempts run out."""
    covering = [period for period in periods if period.covers(exited)]
    attempts_ran_out = any(period.heal_failed for period in covering)
    excuses = [period for period in covering if not (attempts_ran_out and period.was_repaired_before(exited))]
    if exited.expected or any(period.caused(exited) for period in excuses):
        return False
    return not covering or exited.signalled or attempts_ran_out


def _undeclared_excuse(exited: ServerExit, periods: Sequence[Downtime]) -> str | None:
    """Returns the kind of a fault without declared effects, if only such a fault accounts for an exit."""
    kinds = [period.undeclared_kind for period in periods if period.covers(exited) and period.caused(exited)]
    return None if None in kinds else kinds[0]


def _forced_stops(nemesis: Iterable[Event]) -> Iterator[tuple[str, str]]:
    """Yields a key and a warning for each server that had to be killed, because it did not exit by itself."""
    for event in nemesis:
        for node, seen in _stops(event, SILENT_FOR).items():
            text = f"{node} neither exited at a disk error nor responded within {seen[SILENT_FOR]} s of the repair"
            yield SILENT_FOR, f"{text}, so it was killed."
        for node, seen in _stops(event).items():
            if seen[FORCED]:
                text = (
                    f"{node} was killed, because it was still running {seen.get('waited_s')} s after its stop signal."
                )
                yield FORCED, f"{text} Check that the signal reaches the server, or raise the grace period."


def _after_upgrade(exited: ServerExit, nemesis: Sequence[Event]) -> str:
    changes = [each for each in version_changes(nemesis) if each.node == exited.node and each.time <= exited.time]
    return f" after its {changes[-1].describe()}" if changes else ""


def _circumstance(exited: ServerExit, nemesis: Sequence[Event]) -> str:
    """Names the node's last change of version, or else the last fault that hit it just before the exit."""
    if upgrade := _after_upgrade(exited, nemesis):
        return upgrade
    faults = (each for each in fault_intervals(nemesis, FaultInterval) if exited.node in each.names("targets"))
    recent = [each for each in faults if each.effective and each.overlaps(exited.time - RECENT_NS, exited.earliest)]
    if not recent:
        return ""
    # The fault that was active most recently, and of several the one that began last.
    last = max(recent, key=lambda each: (min(each.to_ns(exited.time), exited.time), each.from_ns))
    name, since_ns = last.phrase, exited.time - last.to_ns(exited.time)
    if since_ns > 0:
        return f", {since_ns / 1e9:.1f} s after {name} ended"
    return f" while {name} was being healed" if last.end and last.end.time < exited.time else f" during {name}"


def _with_logs(exits: Sequence[ServerExit], logs: Mapping[str, str]) -> Iterator[tuple[ServerExit, list[str], int]]:
    """Yields each exit, what its node logged since the previous one, and the number of lines before that."""
    split = {node: logs.get(node, "").splitlines() for node in {exited.node for exited in exits}}
    read = dict.fromkeys(split, 0)
    for exited in exits:
        lines, begin = split[exited.node], read[exited.node]
        read[exited.node] = end = _end_of_process(exited, lines, begin)
        yield exited, lines[begin:end], begin


def _end_of_process(exited: ServerExit, lines: Sequence[str], begin: int) -> int:
    """Returns the position after the lines that were recorded with an exit, or `begin` if the log lacks them."""
    tail = [line.strip() for line in exited.log if line.strip()]
    if not tail:
        return begin
    recent = deque[str](maxlen=len(tail))
    for number in range(begin, len(lines)):
        if line := lines[number].strip():
            recent.append(line)
            if line == tail[-1] and list(recent) == tail:
                return number + 1
    return begin


def process_log(exited: ServerExit, exits: Sequence[ServerExit], log: str) -> list[str]:
    """Returns the part of a node's log that one of its `exits` ends."""
    return next((lines for each, lines, _ in _with_logs(exits, {exited.node: log}) if each == exited), [])


def _anomaly(exited: ServerExit, nemesis: Sequence[Event], log: Sequence[str], lines_before: int) -> Anomaly:
    crash = exited.crash(log)
    details = {
        "node": exited.node,
        "time": exited.time,
        "exit_code": exited.code,
        "log": exited.log,
        "log_range": [lines_before + 1, lines_before + len(log)],
        "how": exited.how,
        "version_change": _after_upgrade(exited, nemesis).strip(),
        **(crash.details if crash else {"site": exited.silent_site, "frames": []}),
    }
    return Anomaly(kind="node-failed", text=exited.describe(_circumstance(exited, nemesis), log), details=details)


def _most_varied(anomalies: Sequence[Anomaly]) -> list[Anomaly]:
    """Limits the crashes, so that a crash loop does not push out the first of another kind."""
    first_by_site: dict[str, int] = {}
    for position, anomaly in enumerate(anomalies):
        first_by_site.setdefault(anomaly.details["site"], position)
    ranked = sorted(range(len(anomalies)), key=lambda position: position not in first_by_site.values())
    return [anomalies[position] for position in sorted(ranked[:MAX_REPORTED])]


def _why_no_crash(exited: ServerExit) -> str:
    if (faulty := exited.faulty_dependencies) is None:
        return "A server exited by design" if exited.expected else "A restart failed and was repeated"
    occasion = f"after a fault on {' and '.join(faulty)}" if faulty else "during startup"
    return f"A service relied on its restart policy {occasion},"


def exit_advice(results: Iterable[Result]) -> list[str]:
    """Returns a remark on how to declare an exit, if a server has crashed with an ordinary exit code."""
    codes = [each.details["exit_code"] for result in results if result.checker == NAME for each in result.anomalies]
    ordinary = [code for code in codes if code is not None and code < _SIGNALLED]
    if not ordinary:
        return []
    return [f"If the server exits by design, add {ordinary[0]} to the client's expected_exit_codes."]


def check_exits(exits: Sequence[ServerExit], nemesis: Iterable[Event], logs: Mapping[str, str] | None = None) -> Result:
    """Reports the crashes among a run's exits. One that a really full disk explains only makes the run unknown."""
    events = list(nemesis)
    periods = downtimes(events)
    anomalies, warnings, reason = [], dict(_forced_stops(events)), None
    for exited, log, lines_before in _with_logs(sorted(exits, key=lambda exited: exited.time), logs or {}):
        if not is_crash(exited, periods):
            if not any(period.covers(exited) and period.caused(exited) for period in periods):
                warnings.setdefault(exited.node, f"{_why_no_crash(exited)} {exited.describe(log=log)}")
            elif kind := _undeclared_excuse(exited, periods):
                text = f"An exit of {exited.node} during a {kind} fault was not counted as a crash."
                warnings.setdefault(kind, f"{text} {declaration_advice(kind)}")
        elif any(_DISK_FULL in line.lower() for line in exited.log):
            reason = f"a disk is full, which no fault caused: {exited.describe()}"
        else:
            anomalies.append(_anomaly(exited, events, log, lines_before))
    verdict = Verdict.UNKNOWN if reason else Verdict.VALID
    return Result(
        checker=NAME,
        verdict=Verdict.INVALID if anomalies else verdict,
        anomalies=_most_varied(anomalies),
        reason=reason,
        operations=len(exits),
        details={"promise": "No server exits unless a fault makes it.", "warnings": list(warnings.values())},
    )
