"""Explains a crash or a failure to recover by what happened to the node since it last responded."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.cluster.node_timelines import UNAVAILABLE
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.crash_points import REMOVING
from raftstorm.checkers.events import EventType
from raftstorm.checkers.servers.server_exits import ORDERLY_CODES
from raftstorm.checkers.servers.stack_traces import last_crash
from raftstorm.results.analysis.cause.account import DISK_ERRORS, fault_event, with_account
from raftstorm.results.analysis.cause.damaged_files import Damage, caveats_of, damage_of
from raftstorm.results.analysis.cause.direct_violations import CANNOT_RESTART, crash_error
from raftstorm.results.analysis.cause.disruptions import (
    NEAR_NS,
    REPLICATION_NS,
    crash_effect,
    victims,
)
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_time
from raftstorm.results.analysis.cause.log_messages import lasting_error, lines_between
from raftstorm.results.analysis.cause.ties import Suspects, Tie, shared_words, tie_of_file
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.lines import WARNING
from raftstorm.results.storage.claims import FAILURE, FRAME, UNKNOWN, Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, mappings, plain, whole

LAST_RESPONSE: Final = "last-response"


class Exit(NamedTuple):
    time: int
    started: int
    code: int
    log: Sequence[str]


class Origin(NamedTuple):
    """What preceded a failure: the first sentences of its cause, and the period whose faults matter."""

    claims: list[Claim]
    period: tuple[int, int]
    fault: Fault | None = None
    events: Sequence[Claim] = ()
    caveats: Sequence[Claim] = ()


def crash_cause(found: Cause, anomalies: Sequence[StoredAnomaly], evidence: Evidence) -> Cause:
    """Explains the anomalies of one crash of a real server. The first exit becomes the clearest of them."""
    times = [crash_time(each, evidence) for each in anomalies]
    timed = [("exit_code" not in anomalies[i].details, time, i) for i, time in enumerate(times) if time is not None]
    if not timed:
        return found
    is_only_logged, time, first = min(timed)
    anomaly = anomalies[first]
    node = plain(anomaly.details.get("node"), 200)
    responses = _responses(node, evidence)
    responded = max((each for each in responses if each < time), default=None)
    loop = _crash_loop(node, time, responded, evidence)
    time = min([time, *(each.time for each in loop)])
    since = time if responded is None else responded
    cannot_restart = len(loop) > 1 and max(responses, default=0) < loop[-1].started

    verb, outcome = "logged the failure" if is_only_logged and not loop else "crashed", "failed at"
    if cannot_restart and (responded or 0) < loop[0].started:
        verb, outcome = "failed to start", "has failed at every start since"
    if len(loop) > 1:
        verb += f", the first of at least {len(loop) + _recurs_after(loop[-1], anomaly, evidence)} times"
    origin = _origin(node, crash_error(anomaly) or anomaly.text, since, time, cannot_restart, evidence)
    before = "" if responded is None else f"last responded at {format_time(responded)}, and "
    if origin.fault and origin.fault.from_ns < since <= (origin.fault.confirmed_ns or 0):  # the injection took a while
        before = "responded until then, and "
    text = f"{'. ' if origin.claims else ''}{node} {before}{outcome} {format_time(time)}"
    last = Claim(text=text, fact=LAST_RESPONSE if before else "", node=node, time=since, until=time)

    others = sorted({plain(each.details.get("node"), 200) for each in anomalies} - {node})
    too = [Claim(text=f". {join_and(others)} failed with the same error")] if others and crash_error(anomaly) else []

    frames = [Claim(text=plain(frame, 400), fact=FRAME) for frame in listing(anomaly.details.get("frames"))]
    positions = [*dict.fromkeys([found.anomalies[first], *found.anomalies])]
    explained = cause(found.rule, [*origin.claims, last, *too], positions)
    explained = replace(
        explained, circumstance=CANNOT_RESTART if cannot_restart else "", notes=(*frames, *origin.caveats)
    )
    events = [*origin.events, Claim(text=verb, fact=FAILURE, node=node, time=time)]
    return with_account(explained, Suspects({node: origin.period}, events), evidence)


def outage_cause(position: int, anomaly: StoredAnomaly, evidence: Evidence) -> Cause:
    """Explains a node or a cluster that did not recover by the last fault since it served a request."""
    time, node = whole(anomaly.details.get("time")) or evidence.end_ns, anomaly.details.get("node")
    nodes = [node] if isinstance(node, str) else evidence.nodes
    served = [op.done_ns for op in evidence.operations if op.outcome is EventType.OK and op.node in nodes]
    since = max((each for each in served if each <= time), default=0)
    who = plain(node or "The cluster", 200)
    claims = [Claim(text=f"{who} last served a request at {format_time(since)}", fact=LAST_RESPONSE, time=since)]
    faults = [fault for fault in evidence.during(since - NEAR_NS, time) if {*nodes} & {*victims(fault)}]
    if faults:
        fault = ([*filter(crash_effect, faults)] or faults)[-1]
        event = fault_event(fault, next(each for each in victims(fault) if each in nodes), evidence)
        claims.append(replace(event, text=f". {event.as_sentence()}"))
    until = whole(anomaly.details.get("until")) or evidence.end_ns
    if isinstance(node, str) and (error := lasting_error(node, claims[-1].span_ns[0], until, evidence)):
        claims.append(replace(error, text=f", and then kept logging: {error.text}"))
    periods = dict.fromkeys(nodes, (since - NEAR_NS, time))
    return with_account(cause(UNKNOWN, claims, [position]), Suspects(periods), evidence)


def crash_time(anomaly: StoredAnomaly, evidence: Evidence) -> int | None:
    """Returns the time of an exit, or else that of the log line which reports the crash."""
    node, number = anomaly.details.get("node"), whole(anomaly.details.get("line"))
    if (time := whole(anomaly.details.get("time"))) is not None or number is None or not isinstance(node, str):
        return time
    return next((line.time for line in evidence.log_lines(node)[number - 1 : number]), None)


def _exits(node: str, evidence: Evidence) -> list[Exit]:
    own = (each for each in mappings(evidence.run.get("exits")) if each.get("node") == node)
    exits = []
    for each in own:
        time, started, code = (whole(each.get(name)) or 0 for name in ("time", "started", "code"))
        exits.append(Exit(time, started, code, [*map(str, listing(each.get("log")))]))
    return exits


def _responses(node: str, evidence: Evidence) -> list[int]:
    """Returns when a node answered status polls and served requests.

    A client may follow a redirect unnoticed. If the node seems to have responded while it was down, all responses of
    that kind are disregarded. So is a poll that a starting server answered just before it failed."""
    down = [(old.time + REPLICATION_NS, new.started) for old, new in pairwise(_exits(node, evidence))]
    states = evidence.node_timelines[node].states if node in evidence.node_timelines else ()
    polls = [state.time for state in states if state.role != UNAVAILABLE and state.line is None]
    for life in _exits(node, evidence)[1:]:
        answered = {time for time in polls if life.started <= time <= life.time}
        if life.code not in ORDERLY_CODES and answered and life.time - min(answered) < NEAR_NS:
            polls = [time for time in polls if time not in answered]
    served = [op.done_ns for op in evidence.operations if op.outcome is EventType.OK and op.node == node]
    genuine = (times for times in (polls, served) if not any(a < time < b for a, b in down for time in times))
    return [time for times in genuine for time in times]


def _crash_loop(node: str, time: int, responded: int | None, evidence: Evidence) -> list[Exit]:
    """Returns the exits with the code of the crash at `time`, since the node last responded before that.

    A fault that is restarting a server excuses its first exits, so the anomaly may be one of the last."""
    exits = _exits(node, evidence)
    own = next((each for each in exits if time - REPLICATION_NS <= each.time <= time + NEAR_NS), None)
    if own is None or own.code in ORDERLY_CODES:
        return []
    return [each for each in exits if each.code == own.code and each.time >= (responded or 0)]


def _recurs_after(last: Exit, anomaly: StoredAnomaly, evidence: Evidence) -> bool:
    """Returns True if the log has the error once more, from a start that the end of the run cut short."""
    error, lines = anomaly.details.get("error"), evidence.log_lines(str(anomaly.details.get("node")))
    return bool(error) and any(line.earliest > last.time and str(error) in line.text for line in lines)


def _origin(node: str, error: str, since: int, time: int, cannot_restart: bool, evidence: Evidence) -> Origin:
    """Names the damage that a crash's errors refer to, or else the last fault, and any disk error before that."""
    faults = [fault for fault in evidence.during(0, time) if node in victims(fault)]
    recent = evidence.during(since - NEAR_NS, time, faults)
    restarted = max((each.from_ns for each in evidence.during(since, time, faults)), default=since)
    logged = [line.claim() for line in lines_between(node, WARNING, restarted, time, evidence)]
    damages = [each for fault in reversed(faults) for each in damage_of(fault, node)]
    damage = _blamed_damage(damages, error, " ".join(line.text for line in logged), since)
    if damage is None and not recent:
        return Origin([], (since - NEAR_NS, time))
    fault = damage.fault if damage else ([*filter(crash_effect, recent)] or recent)[-1]
    event = fault_event(fault, node, evidence)
    text = f"In {fault.phrase} on {node}, {damage.text}" if damage else event.as_sentence()
    claims, events = [replace(event, text=text)], []
    # A restart often only reveals what the server made of a disk error.
    disk_errors = [
        each for each in (faults if cannot_restart else recent) if str(each.details.get("shape")) in DISK_ERRORS
    ]
    if earlier := [each for each in disk_errors if each.from_ns < fault.from_ns]:
        disk_error = fault_event(earlier[-1], node, evidence)
        text = f"; earlier, at {format_time(disk_error.moment_ns)}, {node} {disk_error.text}"
        claims.append(replace(disk_error, text=text))
        events += _exit_during(earlier[-1], node, evidence)
    # Errors seldom name a file that is missing, so a lost name is mentioned unless they name another.
    lost_names = [each for each in damages if each.fault is fault and each.only_under_posix]
    if damage is None:
        return Origin(claims, (since - NEAR_NS, time), fault, events, caveats_of(lost_names))
    naming = [line for line in logged if tie_of_file(damage.path, line.text) is Tie.CITED and line.text not in error]
    claims += [replace(line, text=f". It then logged: {line.text}") for line in naming[:1]]
    is_named = naming or tie_of_file(damage.path, error) is Tie.CITED
    caveats = caveats_of([damage] if is_named else [damage, *lost_names])
    # The faults after the one that damaged the file only delayed the crash.
    return Origin(claims, (fault.from_ns, fault.from_ns), fault, [*events, *naming[:1]], caveats)


def _blamed_damage(damages: Sequence[Damage], error: str, logged: str, since: int) -> Damage | None:
    """Returns the damage to which the error of a crash, or one that was logged before it, refers most clearly.

    A power failure tears many files, and a correct server survives nearly all of that. So a word is enough only in
    the crash's own error, and only if the node has not responded since the damage."""
    ranked = []
    for position, damage in enumerate(damages):
        is_old = damage.fault.until_ns < since
        tie = tie_of_file(damage.path, error)
        if not is_old and tie_of_file(damage.path, logged) is Tie.CITED:
            tie = Tie.CITED
        if tie is Tie.CITED or (tie is Tie.WORD and not is_old):
            words = len(shared_words(damage.path, error))
            ranked.append((is_old, damage.undone == REMOVING, tie, -words, bool(damage.undone), position))
    return damages[min(ranked)[-1]] if ranked else None


def _exit_during(fault: Fault, node: str, evidence: Evidence) -> list[Claim]:
    """Returns the event of the first exit during a fault, if the server logged why."""
    exits = (each for each in _exits(node, evidence) if fault.overlaps(each.time, each.time))
    crashes = ((each.time, last_crash(each.log, gave_up=True)) for each in exits if each.code not in ORDERLY_CODES)
    return [Claim(text=f"exited: {plain(each.error, 200)}", node=node, time=time) for time, each in crashes if each][:1]
