"""Explains a crash (`crash_cause`), or a failure to recover (`outage_cause`), by its related faults and its log.

For example: "At 4.0 s, n1 lost power, and wal/1.log lost its 80 unsynced bytes. It then logged: cannot read 1.log.
n1 last responded at 3.9 s, and failed at 6.1 s".
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.cluster.node_timelines import LEADER
from raftstorm.checkers.cluster.responses import NOT_CONNECTED, TIMEOUTS, error_code, served_writes
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.events import NOT_LEADER
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.promises import AWAY
from raftstorm.checkers.servers.server_exits import ORDERLY_CODES
from raftstorm.results.analysis.cause.account import describe_candidates
from raftstorm.results.analysis.cause.crash_timeline import LAST_RESPONSE, Crash, crash_time, served_times
from raftstorm.results.analysis.cause.damaged_files import Damage, caveats_of, damage_of, names_file
from raftstorm.results.analysis.cause.direct_violations import CANNOT_RESTART, crash_error
from raftstorm.results.analysis.cause.disruptions import NEAR_NS, REPLICATION_NS
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_time
from raftstorm.results.analysis.cause.log_messages import NETWORK_ERROR, lasting_error
from raftstorm.results.analysis.cause.related_faults import Related, last_success_ns
from raftstorm.results.analysis.cause.suspects import Suspects
from raftstorm.results.analysis.cause.ties import with_account
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import CAVEAT, FRAME, UNKNOWN, Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, plain, whole

_SAYS_NOTHING: Final = (*TIMEOUTS, *NOT_CONNECTED, NOT_LEADER, "connection-broken")


def crash_cause(
    violation: Cause, anomalies: Sequence[StoredAnomaly], intervals: Sequence[Related], evidence: Evidence
) -> Cause:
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

    related, damage = intervals[first], crash.damage
    claims = describe_candidates(related, evidence, remark=f", and {damage.text}" if damage else "")
    about_file = [line for line in crash.warnings if damage and names_file(line.text, damage.path)]
    logged = [line for line in about_file if line.text not in crash.error][:1]
    claims += [replace(line, text=f". It then logged: {line.text}") for line in logged]
    claims.append(crash.sentence(prefix=". " if claims else ""))
    nodes = {plain(anomalies[position].details.get("node"), 200) for position in violation.anomalies}
    if len(nodes) > 1 and crash_error(anomaly):
        claims.append(Claim(text=f". {join_and(sorted(nodes - {crash.node}))} failed with the same error"))
    frames = [Claim(text=plain(frame, 400), fact=FRAME) for frame in listing(anomaly.details.get("frames"))]
    explained = replace(
        cause(violation.rule, claims, [*dict.fromkeys([first, *violation.anomalies])]),
        circumstance=CANNOT_RESTART if crash.cannot_restart else "",
        notes=(*frames, *caveats_of(_suspected_damages(crash, related.faults, is_logged=bool(logged)))),
    )
    events = [*_exit_at_disk_error(crash, related.faults), *logged, crash.event()]
    suspects = Suspects({crash.node: (crash.healthy_until_ns - NEAR_NS, crash.failed_ns)}, events, error=crash.error)
    return with_account(explained, suspects, related, evidence)


def _suspected_damages(crash: Crash, faults: Sequence[Fault], *, is_logged: bool) -> list[Damage]:
    """Errors seldom name a missing file, so unless one names the damaged file, the lost ones are suspected too."""
    if crash.damage and (is_logged or names_file(crash.error, crash.damage.path)):
        return [crash.damage]
    lost = [each for fault in faults for each in damage_of(fault, crash.node) if each.only_under_posix]
    return [crash.damage, *lost] if crash.damage else lost


def _exit_at_disk_error(crash: Crash, faults: Sequence[Fault]) -> list[Claim]:
    errors = [fault for fault in crash.disk_errors if fault in faults]
    for exited in crash.exits:
        is_caused = exited.time < crash.failed_ns and any(fault.overlaps(exited.time, exited.time) for fault in errors)
        if is_caused and exited.code not in ORDERLY_CODES and (logged := exited.crash()):
            return [Claim(text=f"exited: {plain(logged.error, 200)}", node=crash.node, time=exited.time)]
    return []


def outage_cause(position: int, anomaly: StoredAnomaly, related: Related, evidence: Evidence) -> Cause:
    """Explains why a node or a cluster did not recover, by the faults since it last served."""
    served_ns = last_success_ns(anomaly, related.nodes, evidence)
    node = next(iter(related.nodes), None)
    who = plain(node or "The cluster", 200)
    if AWAY in anomaly.details:  # reads may still work
        outage_ns = whole(anomaly.details.get("until")) or 0
        served_ns = max((op.done_ns for op in served_writes(evidence.operations) if op.done_ns < outage_ns), default=0)
        claims = [Claim(text=f"Writes last succeeded at {format_time(served_ns)}", time=served_ns)]
    elif anomaly.details.get("operations") or anomaly.details.get("keys"):  # other requests still work
        claims = [Claim(text=f"This last worked at {format_time(served_ns)}", time=served_ns)]
    else:
        # The stored time is when a request was sent, and its answer may have been a standby's rejection.
        outage_ns = whole(anomaly.details.get("time")) or evidence.end_ns
        responses_ns = served_times(related.nodes or evidence.nodes, evidence)
        served_ns = max((time for time in responses_ns if time <= outage_ns), default=0)
        text = (
            f"{who} last served a request at {format_time(served_ns)}" if served_ns else f"{who} had served no request"
        )
        claims = [Claim(text=text, fact=LAST_RESPONSE, time=served_ns, until=outage_ns, node=node)]
    claims += _polled_during(anomaly, related.nodes, evidence)
    claims += describe_candidates(related, evidence, ". ")
    if errors := _repeated_errors(anomaly, related, evidence):
        claims = [*errors, replace(claims[0], text=f". {claims[0].text}"), *claims[1:]]
    suspects = Suspects(dict.fromkeys(related.nodes or evidence.nodes, (served_ns - NEAR_NS, related.end_ns)))
    explained = replace(cause(UNKNOWN, claims, [position]), notes=blocked_calls(evidence))
    return with_account(explained, suspects, related, evidence)


def _polled_during(outage: StoredAnomaly, nodes: Sequence[str], evidence: Evidence) -> list[Claim]:
    """Says what nodes with terms reported, which tells failing elections from a leader that commits nothing."""
    since_ns, until_ns = (whole(outage.details.get(name)) or 0 for name in ("time", "until"))
    asked = {*(nodes or evidence.timelines)} - {plain(outage.details.get(AWAY), 200)}
    states = [each for each in evidence.group.states if each.node in asked and since_ns < each.time <= until_ns]
    if not (terms := [state.term for state in states if state.term]):
        return []
    leaders = sorted({state.node for state in states if state.role == LEADER})
    facts = [_span("term", terms), f"{join_and(leaders)} as leader" if leaders else "no leader"]
    if commits := [state.commit for state in states if state.commit]:
        facts.append(_span("commit index", commits))
    polled = join_and(sorted({state.node for state in states}))
    return [Claim(text=plain(f", and during the outage, polls of {polled} showed {'; '.join(facts)}", 400))]


def _span(name: str, values: Sequence[int]) -> str:
    return f"only {name} {values[0]}" if min(values) == max(values) else f"{name} {min(values)} to {max(values)}"


def _repeated_errors(outage: StoredAnomaly, related: Related, evidence: Evidence) -> list[Claim]:
    """Returns a sentence with the errors of an outage. A timeout or a lost connection does not explain it."""
    until_ns = whole(outage.details.get("until")) or evidence.end_ns
    since_ns = min([related.begin_ns - REPLICATION_NS, *(fault.from_ns for fault in related.faults)])
    claims = []
    if line := lasting_error(related.nodes or [*evidence.logs], since_ns, until_ns, evidence):
        claims.append(replace(line, text=f"{line.node} kept logging: {line.text}", error=line.text))
    error = plain(outage.details.get("error") or "", 200)
    if error and error_code(error) not in _SAYS_NOTHING and not NETWORK_ERROR.search(error):
        claims.append(Claim(text=f"{'; requests' if claims else 'Requests'} kept failing with: {error}", error=error))
    return claims


def blocked_calls(evidence: Evidence) -> tuple[Claim, ...]:
    """Returns a caveat if the test's own client may be using up a server's connections."""
    calls = evidence.info.blocked_calls
    if not (count := sum(whole(each) or 0 for each in calls.values())):
        return ()
    held = f"{plural(count, 'timed-out call')} of the test's client still held connections"
    text = f"{held} to {plain(join_and(sorted(calls)), 200)}. A timeout in the client's library would release them"
    return (Claim(text=text, fact=CAVEAT),)
