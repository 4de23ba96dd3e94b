"""Explains a crash, or a failure to recover, by the last fault that hit the node.

A crash is explained in three steps. `_Life` says when the server failed, and whether it started again. `_origin`
finds the fault, or the damaged file to which the error refers. `crash_cause` puts the two into sentences.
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
    """Explains the anomalies of one crash of a real server. It lists the first exit first, as the clearest of them."""
    times = {number: time for number, each in enumerate(anomalies) if (time := crash_time(each, evidence)) is not None}
    if not times:
        return found
    exits = [number for number in times if "exit_code" in anomalies[number].details]
    first = min(exits or times, key=times.__getitem__)
    anomaly, time = anomalies[first], times[first]
    life = _Life(anomaly, time, evidence)
    origin = _origin(life, crash_error(anomaly) or anomaly.text, evidence)

    claims = [*origin.claims, life.sentence(". " if origin.claims else "")]
    others = sorted({plain(each.details.get("node"), 200) for each in anomalies} - {life.node})
    if others and crash_error(anomaly):
        claims.append(Claim(text=f". {join_and(others)} failed with the same error"))
    frames = [Claim(text=plain(frame, 400), fact=FRAME) for frame in listing(anomaly.details.get("frames"))]
    explained = replace(
        cause(found.rule, claims, [*dict.fromkeys([found.anomalies[first], *found.anomalies])]),
        circumstance=CANNOT_RESTART if life.cannot_restart else "",
        notes=(*frames, *origin.caveats),
    )
    return with_account(explained, Suspects({life.node: origin.period}, [*origin.events, life.event()]), evidence)


def outage_cause(position: int, anomaly: StoredAnomaly, evidence: Evidence) -> Cause:
    """Explains a node or a cluster that did not recover by the last fault since it served a request."""
    time, node = whole(anomaly.details.get("time")) or evidence.end_ns, anomaly.details.get("node")
    nodes = [node] if isinstance(node, str) else evidence.nodes
    served = [op.done_ns for op in evidence.operations if op.outcome is EventType.OK and op.node in nodes]
    since = max((each for each in served if each <= time), default=0)
    who = plain(node or "The cluster", 200)
    text = f"{who} last served a request at {format_time(since)}" if since else f"{who} had served no request"
    claims = [Claim(text=text, fact=LAST_RESPONSE, time=since, until=time, node=who if node else None)]
    if event := _last_fault(nodes, since - NEAR_NS, time, evidence):
        claims.append(replace(event, text=f". {event.as_sentence()}"))
    until = whole(anomaly.details.get("until")) or evidence.end_ns
    if isinstance(node, str) and (error := lasting_error(node, claims[-1].span_ns[0], until, evidence)):
        claims.append(replace(error, text=f", and then kept logging: {error.text}"))
    periods = dict.fromkeys(nodes, (since - NEAR_NS, time))
    return with_account(cause(UNKNOWN, claims, [position]), Suspects(periods), evidence)


def crash_time(anomaly: StoredAnomaly, evidence: Evidence) -> int | None:
    """Returns the time of an exit, or else that of the log line which reports the crash."""
    time = whole(anomaly.details.get("time"))
    node, number = anomaly.details.get("node"), whole(anomaly.details.get("line"))
    if time is not None or number is None or not isinstance(node, str):
        return time
    lines = evidence.log_lines(node)[number - 1 : number]
    return lines[0].time if lines else None


class _Life:
    """How a server fared around the crash that an anomaly reports at `time`."""

    def __init__(self, anomaly: StoredAnomaly, time: int, evidence: Evidence) -> None:
        self._anomaly, self._evidence = anomaly, evidence
        self.node = plain(anomaly.details.get("node"), 200)
        self.exits = [_read_exit(each) for each in evidence.exits if each.get("node") == self.node]
        responses = self._responses()
        self.responded = max((each for each in responses if each < time), default=None)
        self.loop = self._crash_loop(time)
        self.failed_ns = min([time, *(each.time for each in self.loop)])
        self.well_ns = self.failed_ns if self.responded is None else self.responded
        """Until when the server is taken to have been well."""
        self.cannot_restart = len(self.loop) > 1 and max(responses, default=0) < self.loop[-1].started
        self._failed_to_start = self.cannot_restart and (self.responded or 0) < self.loop[0].started

    def _responses(self) -> list[int]:
        """Returns when the node answered status polls and served requests.

        A client may follow a redirect unnoticed. If the node seems to have responded while it was down, all responses
        of that kind are disregarded. So is a poll that a starting server answered just before it failed."""
        timeline = self._evidence.node_timelines.get(self.node)
        states = timeline.states if timeline else ()
        polls = [state.time for state in states if state.role != UNAVAILABLE and not state.line]
        for process in self.exits[1:]:
            answered = {time for time in polls if process.started <= time <= process.time}
            if process.code not in ORDERLY_CODES and answered and process.time - min(answered) < NEAR_NS:
                polls = [time for time in polls if time not in answered]
        served = [op.done_ns for op in self._evidence.operations if op.outcome is EventType.OK and op.node == self.node]
        credible = [times for times in (polls, served) if not any(map(self._was_down, times))]
        return [time for times in credible for time in times]

    def _was_down(self, time: int) -> bool:
        return any(old.time + REPLICATION_NS < time < new.started for old, new in pairwise(self.exits))

    def _crash_loop(self, time: int) -> list[ServerExit]:
        """Returns the exits with the code of this crash since the node last responded.

        A fault that is restarting a server excuses its first exits, so the anomaly may be one of the last."""
        own = next((each for each in self.exits if time - REPLICATION_NS <= each.time <= time + NEAR_NS), None)
        if own is None or own.code in ORDERLY_CODES:
            return []
        return [each for each in self.exits if each.code == own.code and each.time >= (self.responded or 0)]

    def sentence(self, prefix: str) -> Claim:
        """Says when the server last responded, and when it failed."""
        before = "" if self.responded is None else f"last responded at {format_time(self.responded)}, and "
        outcome = "has failed at every start since" if self._failed_to_start else "failed at"
        text = f"{prefix}{self.node} {before}{outcome} {format_time(self.failed_ns)}"
        return Claim(
            text=text, fact=LAST_RESPONSE if before else "", node=self.node, time=self.well_ns, until=self.failed_ns
        )

    def event(self) -> Claim:
        verb = "crashed" if self.loop or "exit_code" in self._anomaly.details else "logged the failure"
        if self._failed_to_start:
            verb = "failed to start"
        if len(self.loop) > 1:
            verb += f", the first of at least {len(self.loop)} times"
        return Claim(text=verb, fact=FAILURE, node=self.node, time=self.failed_ns)


def _read_exit(stored: Mapping[str, Any]) -> ServerExit:
    time, started, code = (whole(stored.get(name)) or 0 for name in ("time", "started", "code"))
    log = [*map(str, listing(stored.get("log")))]
    return ServerExit(node="", code=code, started=started, earliest=time, time=time, log=log)


class _Origin(NamedTuple):
    """What preceded a crash: the first sentence of its cause, and the period whose faults matter."""

    claims: list[Claim]
    period: tuple[int, int]
    events: Sequence[Claim] = ()
    caveats: Sequence[Claim] = ()


def _origin(life: _Life, error: str, evidence: Evidence) -> _Origin:
    """Names the damage that a crash's errors refer to, or else the last fault on the node or a service that it uses."""
    node, recent = life.node, (life.well_ns - NEAR_NS, life.failed_ns)
    faults = [fault for fault in evidence.during(0, life.failed_ns) if node in victims(fault)]
    since_well = evidence.during(life.well_ns, life.failed_ns, faults)
    restarted = max((fault.from_ns for fault in since_well), default=life.well_ns)
    logged = [line.claim() for line in lines_between(node, WARNING, restarted, life.failed_ns, evidence)]
    damages = [each for fault in reversed(faults) for each in damage_of(fault, node)]
    damage = _blamed_damage(damages, error, " ".join(line.text for line in logged), life.well_ns)
    if damage is None:
        nodes = [node, *_dependencies(node, evidence)]
        event = _last_fault(nodes, *recent, evidence)
        if event is None:
            event = _last_fault(nodes, 0, life.failed_ns, evidence, crashes_first=False)
        if event is None:
            return _Origin([], recent)
        text = event.as_sentence()
    else:
        event = fault_event(damage.fault, node, evidence)
        text = f"{event.as_sentence()}, and {damage.text}"
    earlier, events = _disk_error_before(event, life, faults, evidence)
    claims = [replace(event, text=text), *earlier]
    # Errors seldom name a file that is missing, so a lost name is mentioned unless they name another.
    lost_names = [each for each in damages if each.fault.id == (event.fault or "") and each.only_under_posix]
    if damage is None:
        return _Origin(claims, recent, events, caveats_of(lost_names))
    mention = next((line for line in logged if names_file(line.text, damage.path) and line.text not in error), None)
    if mention is not None:
        claims.append(replace(mention, text=f". It then logged: {mention.text}"))
        events.append(mention)
    is_named = mention is not None or names_file(error, damage.path)
    caveats = caveats_of([damage] if is_named else [damage, *lost_names])
    # The faults after the one that damaged the file only delayed the crash.
    return _Origin(claims, (event.span_ns[0], event.span_ns[0]), events, caveats)


def _dependencies(node: str, evidence: Evidence) -> list[str]:
    own = [each for each in mappings(evidence.run.get("topology")) if each.get("name") == node]
    called = [role for each in own for role in listing(each.get("calls"))]
    return [name for name, role in evidence.roles.items() if role in called]


def _last_fault(
    nodes: Sequence[str], begin: int, end: int, evidence: Evidence, *, crashes_first: bool = True
) -> Claim | None:
    """Returns the last fault on any of the nodes in a period. An unconfirmed one counts only if it is alone."""
    faults = [fault for fault in evidence.during(begin, end) if {*nodes} & {*victims(fault)}]
    faults = [fault for fault in faults if fault.effective] or faults
    if crashes_first:
        faults = [fault for fault in faults if crash_effect(fault)] or faults
    if not faults:
        return None
    last = faults[-1]
    return fault_event(last, next(node for node in nodes if node in victims(last)), evidence)


class _Match(NamedTuple):
    """How clearly the errors of a crash refer to a damaged file. The greatest is blamed."""

    is_recent: bool
    """The node has not responded since the damage."""
    is_missed: bool
    """Something is lost, whereas a removed file that returns is mostly harmless."""
    is_named: bool
    words: int
    is_content: bool


def _blamed_damage(damages: Sequence[Damage], error: str, logged: str, well_ns: int) -> Damage | None:
    """Returns the damage that the errors refer to most clearly, if any.

    A power failure tears many files, and a correct server survives nearly all of that. So a word of a file's path is
    enough only in the crash's own error, and only if the node has not responded since the damage."""
    matches: dict[_Match, Damage] = {}
    for damage in damages:
        is_recent, words = damage.fault.until_ns >= well_ns, len(shared_words(damage.path, error))
        is_named = names_file(error, damage.path) or (is_recent and names_file(logged, damage.path))
        if is_named or (words and is_recent):
            match = _Match(
                is_recent,
                is_missed=damage.undone != REMOVING,
                is_named=is_named,
                words=words,
                is_content=not damage.undone,
            )
            matches.setdefault(match, damage)
    return matches[max(matches)] if matches else None


def _disk_error_before(
    event: Claim, life: _Life, faults: Sequence[Fault], evidence: Evidence
) -> tuple[list[Claim], list[Claim]]:
    """Returns a clause about an earlier disk error, which a restart often only reveals, and the exit that it caused."""
    begin = 0 if life.cannot_restart else life.well_ns - NEAR_NS
    earlier = evidence.during(begin, event.span_ns[0] - 1, faults)
    errors = [each for each in earlier if str(each.details.get("shape")) in DISK_ERRORS]
    if not errors:
        return [], []
    error = fault_event(errors[-1], life.node, evidence)
    clause = replace(error, text=f"; earlier, {error.moment}, {life.node} {error.text}")
    for exited in life.exits:
        is_during_error = errors[-1].overlaps(exited.time, exited.time)
        if is_during_error and exited.code not in ORDERLY_CODES and (crash := exited.crash()):
            return [clause], [Claim(text=f"exited: {plain(crash.error, 200)}", node=life.node, time=exited.time)]
    return [clause], []
