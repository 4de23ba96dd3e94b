"""Explains a crash (`crash_cause`), or a failure to recover (`outage_cause`), by the last fault that hit the node.

The cause of a crash is built in the order of its text:

1. The origin: the fault that damaged a file to which the server's errors refer, or else the last fault.
2. An earlier disk error, if any, because a restart often only reveals its harm.
3. What the server logged about the damaged file.
4. The crash itself. A `Crash` knows when the server last responded (`healthy_until_ns`) and failed (`failed_ns`).

For example: "At 4.0 s, n1 lost power, and wal/1.log lost its 80 unsynced bytes; earlier, at 3.0 s, n1 got the error
EIO. It then logged: cannot read 1.log. n1 last responded at 3.9 s, and failed at 6.1 s".

Besides its text, a cause has an *account*, which is a list of events, and *caveats* about how real disks behave.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.crash_points import REMOVING
from raftstorm.checkers.servers.server_exits import ORDERLY_CODES
from raftstorm.results.analysis.cause.account import DISK_ERRORS, fault_event
from raftstorm.results.analysis.cause.crash_timeline import LAST_RESPONSE, Crash, crash_time, served_times
from raftstorm.results.analysis.cause.damaged_files import Damage, caveats_of, damage_of, names_file, shared_words
from raftstorm.results.analysis.cause.direct_violations import CANNOT_RESTART, crash_error
from raftstorm.results.analysis.cause.disruptions import NEAR_NS, crash_effect, victims
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_time
from raftstorm.results.analysis.cause.log_messages import lasting_error, lines_between
from raftstorm.results.analysis.cause.suspects import Suspects
from raftstorm.results.analysis.cause.ties import with_account
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.lines import WARNING
from raftstorm.results.storage.claims import FRAME, UNKNOWN, Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, mappings, plain, whole


class _Origin(NamedTuple):
    """The fault that is blamed for a crash."""

    sentence: Claim
    period: tuple[int, int]
    """The period whose faults belong in the account."""
    suspected_damages: Sequence[Damage]
    logged: Claim | None = None
    """A warning that names the damaged file."""


def crash_cause(violation: Cause, anomalies: Sequence[StoredAnomaly], evidence: Evidence) -> Cause:
    """Explains the first of a violation's crashes, which all have the same site. `anomalies` are the whole run's."""
    crashes = {}
    for position in violation.anomalies:
        if (time := crash_time(anomalies[position], evidence)) is not None:
            crashes[position] = time
    if not crashes:
        return violation
    exits = [position for position in crashes if "exit_code" in anomalies[position].details]
    first = min(exits or crashes, key=lambda position: crashes[position])  # an exit says more than a logged failure
    anomaly = anomalies[first]
    crash = Crash(anomaly, crashes[first], evidence)

    origin = _origin_in_file(crash, evidence) or _origin_in_last_fault(crash, evidence)
    claims, events = _describe_origin(origin, crash, evidence) if origin else ([], [])
    claims.append(crash.sentence(prefix=". " if origin else ""))
    nodes = {plain(anomalies[position].details.get("node"), 200) for position in violation.anomalies}
    if len(nodes) > 1 and crash_error(anomaly):
        claims.append(Claim(text=f". {join_and(sorted(nodes - {crash.node}))} failed with the same error"))
    frames = [Claim(text=plain(frame, 400), fact=FRAME) for frame in listing(anomaly.details.get("frames"))]
    caveats = caveats_of(origin.suspected_damages) if origin else []
    period = origin.period if origin else _last_moments(crash)
    explained = replace(
        cause(violation.rule, claims, [*dict.fromkeys([first, *violation.anomalies])]),
        circumstance=CANNOT_RESTART if crash.cannot_restart else "",
        notes=(*frames, *caveats),
    )
    return with_account(explained, Suspects({crash.node: period}, [*events, crash.event()]), evidence)


def _last_moments(crash: Crash) -> tuple[int, int]:
    return crash.healthy_until_ns - NEAR_NS, crash.failed_ns


def _faults_on(nodes: Sequence[str], begin: int, end: int, evidence: Evidence) -> list[Fault]:
    return [fault for fault in evidence.during(begin, end) if {*nodes} & {*victims(fault)}]


def _damages_before(crash: Crash, evidence: Evidence) -> list[Damage]:
    """Returns what faults did to the files of the crashed node, the latest fault first."""
    faults = _faults_on([crash.node], 0, crash.failed_ns, evidence)
    return [damage for fault in reversed(faults) for damage in damage_of(fault, crash.node)]


def _origin_in_file(crash: Crash, evidence: Evidence) -> _Origin | None:
    """Blames a damaged file, if the crash's error or a warning since the server's last fault refers to it."""
    since_healthy = _faults_on([crash.node], crash.healthy_until_ns, crash.failed_ns, evidence)
    restarted_ns = max((fault.from_ns for fault in since_healthy), default=crash.healthy_until_ns)
    warnings = [line.claim() for line in lines_between(crash.node, WARNING, restarted_ns, crash.failed_ns, evidence)]
    damage = _blamed_damage(_damages_before(crash, evidence), crash, " ".join(warning.text for warning in warnings))
    if damage is None:
        return None
    event = fault_event(damage.fault, crash.node, evidence)
    sentence = replace(event, text=f"{event.as_sentence()}, and {damage.text}")
    damaged_ns, _ = event.span_ns
    period = damaged_ns, damaged_ns  # later faults only delayed the crash
    for warning in warnings:
        if names_file(warning.text, damage.path) and warning.text not in crash.error:
            return _Origin(sentence, period, [damage], logged=warning)
    if names_file(crash.error, damage.path):
        return _Origin(sentence, period, [damage])
    # Errors seldom name a missing file, so the files that the same fault lost are suspected too.
    lost_files = [other for other in damage_of(damage.fault, crash.node) if other.only_under_posix]
    return _Origin(sentence, period, [damage, *lost_files])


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


def _origin_in_last_fault(crash: Crash, evidence: Evidence) -> _Origin | None:
    """Blames the last fault on the node or on a service that it uses, preferring one since the node was healthy."""
    nodes = [crash.node, *_dependencies(crash.node, evidence)]
    event = _last_fault_event(nodes, *_last_moments(crash), evidence)
    if event is None:
        event = _last_fault_event(nodes, 0, crash.failed_ns, evidence, crashes_first=False)
    if event is None:
        return None
    damages = [damage for damage in _damages_before(crash, evidence) if damage.fault.id == (event.fault or "")]
    lost_files = [damage for damage in damages if damage.only_under_posix]
    return _Origin(replace(event, text=event.as_sentence()), _last_moments(crash), lost_files)


def _dependencies(node: str, evidence: Evidence) -> list[str]:
    """Returns the nodes of the roles that this node calls."""
    own = [each for each in mappings(evidence.run.get("topology")) if each.get("name") == node]
    called = [role for each in own for role in listing(each.get("calls"))]
    return [name for name, role in evidence.roles.items() if role in called]


def _last_fault_event(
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


def _describe_origin(origin: _Origin, crash: Crash, evidence: Evidence) -> tuple[list[Claim], list[Claim]]:
    """Returns parts 1 to 3 of the cause's text, and their events for the account."""
    claims, events = [origin.sentence], []
    if disk_error := _disk_error_before(origin, crash, evidence):
        event = fault_event(disk_error, crash.node, evidence)
        claims.append(replace(event, text=f"; earlier, {event.moment}, {crash.node} {event.text}"))
        for exited in crash.exits:
            is_caused = disk_error.overlaps(exited.time, exited.time) and exited.code not in ORDERLY_CODES
            if is_caused and (logged := exited.crash()):
                events.append(Claim(text=f"exited: {plain(logged.error, 200)}", node=crash.node, time=exited.time))
                break
    if origin.logged:
        claims.append(replace(origin.logged, text=f". It then logged: {origin.logged.text}"))
        events.append(origin.logged)
    return claims, events


def _disk_error_before(origin: _Origin, crash: Crash, evidence: Evidence) -> Fault | None:
    begin = 0 if crash.cannot_restart else crash.healthy_until_ns - NEAR_NS
    origin_ns, _ = origin.sentence.span_ns
    earlier = evidence.during(begin, origin_ns - 1, _faults_on([crash.node], 0, crash.failed_ns, evidence))
    return next((fault for fault in reversed(earlier) if str(fault.details.get("shape")) in DISK_ERRORS), None)


def outage_cause(position: int, anomaly: StoredAnomaly, evidence: Evidence) -> Cause:
    """Explains why a node or a cluster did not recover, by the last fault since it served a request."""
    node = anomaly.details.get("node")
    nodes = [node] if isinstance(node, str) else evidence.nodes
    outage_ns = whole(anomaly.details.get("time")) or evidence.end_ns
    served_ns = max((time for time in served_times(nodes, evidence) if time <= outage_ns), default=0)
    who = plain(node or "The cluster", 200)
    text = f"{who} last served a request at {format_time(served_ns)}" if served_ns else f"{who} had served no request"
    claims = [Claim(text=text, fact=LAST_RESPONSE, time=served_ns, until=outage_ns, node=who if node else None)]
    period = (served_ns - NEAR_NS, outage_ns)
    if fault := _last_fault_event(nodes, *period, evidence):
        claims.append(replace(fault, text=f". {fault.as_sentence()}"))
    if isinstance(node, str):
        until_ns = whole(anomaly.details.get("until")) or evidence.end_ns
        if error := lasting_error(node, claims[-1].span_ns[0], until_ns, evidence):
            claims.append(replace(error, text=f", and then kept logging: {error.text}"))
    return with_account(cause(UNKNOWN, claims, [position]), Suspects(dict.fromkeys(nodes, period)), evidence)
