"""Checks that whatever worked before the faults works again after them, within the recovery limit.

There are two kinds of evidence. Status polls show a replication group to be *leaderless*: no node leads or serves.
Requests show a service, such as one node's writes, to be *silent* (cluster/silences.py). The check has two steps:

1. The user's limit, --max-recovery, applies from the healing to the final restart. No group may stay leaderless, or
   keep several leaders, for that long. Without that option, a stated `recovery_timeout_s` limits several leaders.
2. Unless step 1 found a leaderless group, the system's own limit applies. No group may stay leaderless at the end, and
   no service may be silent without a fault, for that long. Nor may a server hang so that the healing fails.
   If all that recovers, the loss of one node must not have stopped writes for too long (cluster/tolerance.py).

A run tries for the whole limit (harness/driver/recovery). If it ended sooner, or the failure has an excuse,
this checker finds nothing, and coverage/recovery_gaps.py reports the missing evidence.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from math import inf
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.checker import Recording, derived_once
from raftstorm.checkers.cluster.fault_intervals import HEAL, injected_faults
from raftstorm.checkers.cluster.leadership import polled_groups
from raftstorm.checkers.cluster.node_timelines import LEADER, is_up
from raftstorm.checkers.cluster.replication_groups import operations_by_group, polls_by_group
from raftstorm.checkers.cluster.responses import TIMEOUTS, error_code, is_served, is_write
from raftstorm.checkers.cluster.silences import (
    CLUSTER,
    HAS_LEADER,
    NO_RECOVERY,
    STUCK_NODE,
    RecoveryTerms,
    Service,
    Silence,
    Silences,
)
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.coverage.gaps import list_names
from raftstorm.checkers.coverage.run_outline import RunOutline
from raftstorm.checkers.events import FINAL_RESTART, Event, EventType
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.checkers.promises import AWAY, CONVERGENCE, FAILOVER, NODE_RECOVERY, RECOVERY, RECOVERY_LIMIT
from raftstorm.checkers.units import NS
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

Polls = Sequence[Mapping[str, Any]]

NAME: Final = "recovery"
PROMISES: Final = (RECOVERY, NODE_RECOVERY, FAILOVER)
SERVING_ROLES: Final = (LEADER, "ready")
SEVERAL_LEADERS_S: Final = 20.0
"""Several leaders are an anomaly after this long even if the limit is higher, since a run does not wait much longer."""
_UNSHARDED: Final = ""
"""The name of the only replication group of a system without shards."""
MIN_FAILURES: Final = 5
POLL_GAP_S: Final = 1.5
"""The last poll may precede the end of the wait by this much."""


def check_final_recovery(
    recording: Recording, run: RunOutline, max_recovery_s: float | None = None, crashed: Collection[str] = ()
) -> Result | None:
    """Returns a result only if something did not recover.

    `max_recovery_s` is the user's limit. The `crashed` nodes have been reported already, and are left out.
    """
    nemesis = recording.history.nemesis
    healed = next((event for event in nemesis if event.f == HEAL and event.type is EventType.OK), None)
    anomalies = [] if crashed else list(_find_hung_nodes(recording, run))
    if healed is not None:
        anomalies += _check_user_limit(recording, run, healed, max_recovery_s)
    is_promised = run.recovery is None or RECOVERY not in run.recovery.withdrawn
    is_cluster_reported = is_promised and any(anomaly.kind == NO_RECOVERY for anomaly in anomalies)
    if healed is not None and run.recovery is not None and not is_cluster_reported:
        anomalies += _check_system_limit(recording, run, healed, crashed)
    if not anomalies:
        return None
    whole_run = {"time": 0, "until": recording.history.events[-1].time}
    for anomaly in anomalies:
        anomaly.details = anomaly.details | _leadership(recording.statuses, whole_run | anomaly.details)
    promise = "Whatever worked before the faults works again after them, within the recovery limit."
    return Result(
        checker=NAME, verdict=Verdict.INVALID, anomalies=anomalies, details={"promise": promise}, promises=PROMISES
    )


def _check_user_limit(recording: Recording, run: RunOutline, healed: Event, limit_s: float | None) -> Iterator[Anomaly]:
    end_ns = next((event.time for event in recording.history.nemesis if event.f == FINAL_RESTART), inf)
    if limit_s is not None:
        yield from _find_leaderless_groups(recording, limit_s, start=healed, end_ns=end_ns, unpolled_s=0)
    elif run.recovery and run.recovery.limit_source == RECOVERY_LIMIT:
        limit_s = run.recovery.limit_s
    if limit_s is not None:
        yield from _find_several_leaders(recording, limit_s, start=healed, end_ns=end_ns)


def _leadership(polls: Polls, outage: Mapping[str, Any]) -> dict[str, bool]:
    """Returns whether some node claimed to lead for most of an outage, unless the system has no leaders."""
    during = [each for each in polls if outage["time"] <= each["time"] <= outage["until"]]
    led = {each["time"] // NS for each in during if each.get("role") == LEADER and each["node"] != outage.get(AWAY)}
    is_known = during and any(each.get("role") == LEADER for each in polls)
    return {HAS_LEADER: 2 * len(led) > len({each["time"] // NS for each in during})} if is_known else {}


def _check_system_limit(
    recording: Recording, run: RunOutline, healed: Event, crashed: Collection[str]
) -> list[Anomaly]:
    """Returns the leaderless groups, or else the overdue services, or else a failover that did not happen."""
    assert run.recovery is not None
    limit_s = run.recovery.limit_s
    restarts = [event for event in recording.history.nemesis if event.f == FINAL_RESTART]
    start = restarts[-1] if restarts else healed
    if run.recovery.assisted and (run.final_reads_ns or 0) < start.time:
        return []  # the system needs the hook before the final reads to recover, and the run ended without it
    silences = track_silences(recording, run)
    leaderless = list(_find_leaderless_groups(recording, limit_s, start=start, end_ns=inf, unpolled_s=POLL_GAP_S))
    if leaderless and RECOVERY not in run.recovery.withdrawn:
        return [] if crashed or silences.excuse(CLUSTER) else leaderless
    return _overdue(recording, run, silences, healed, crashed) or ([] if crashed else _missing_failover(silences))


def _overdue(
    recording: Recording, run: RunOutline, silences: Silences, healed: Event, crashed: Collection[str]
) -> list[Anomaly]:
    """Returns what is overdue at the end, or else what was overdue earlier."""
    assert run.recovery is not None
    limit_s = run.recovery.limit_s
    # Requests after the healing always have a timeout long enough to tell a stuck node from a slow one.
    at_end = {
        service: silence
        for service, silence in silences.current().items()
        if silence.length_s >= limit_s and (silence.until_ns > healed.time or _is_conclusive(silence, run))
    }
    earlier = {service: silence for service, silence in silences.was_overdue.items() if _is_conclusive(silence, run)}

    def is_excused(service: Service, silence: Silence) -> bool:
        has_crashed = service.node in crashed if service.node else bool(crashed)
        return has_crashed or silences.excuse(service, silence.until_ns) is not None

    def report(failed: Mapping[Service, Silence], silent: Mapping[Service, Silence]) -> list[Anomaly]:
        # An excused failure of the cluster explains those of its nodes, but an excused node explains nothing.
        relevant = {each: silence for each, silence in failed.items() if not (each.node and is_excused(each, silence))}
        found = [outage for outage in outages(relevant, silent) if not is_excused(outage.service, outage.silence)]
        return [_outage_anomaly(outage, recording, limit_s) for outage in found]

    return report(at_end, silences.current()) or report(earlier, earlier)


def _missing_failover(silences: Silences) -> list[Anomaly]:
    if not silences.tolerance.violations or silences.failover_excuse:
        return []
    loss = silences.tolerance.violations[0]
    before = (
        "It was the first fault" if loss.quiet_s == inf else f"No fault had been active for {loss.quiet_s:.0f} s before"
    )
    text = f"{loss.describe()}. {before}; the limit is {silences.tolerance.limit_s:g} s"
    times = {"time": loss.since_ns, "until": loss.end_ns - 1, "first_failed": loss.since_ns}
    return [
        Anomaly(kind=NO_RECOVERY, text=text, details={**times, "error": loss.error, AWAY: loss.node}, promise=FAILOVER)
    ]


def _find_hung_nodes(recording: Recording, run: RunOutline) -> Iterator[Anomaly]:
    """Yields the servers that ran but did not respond, so that the healing or the final restart could not finish."""
    hung = sorted({node for step in run.steps for node in step.unresponsive})
    if not hung or run.recovery is None:
        return
    nemesis, silences = recording.history.nemesis, track_silences(recording, run)
    faults = injected_faults(nemesis)
    if any(not fault.lifted and (fault.names("cut") or {*hung}.isdisjoint(fault.names("targets"))) for fault in faults):
        return  # a fault that the harness failed to heal may be the reason
    began_ns = max(each.time for each in nemesis if each.f in (HEAL, FINAL_RESTART) and each.type is EventType.INVOKE)
    for node in hung:
        polls = [poll for poll in recording.statuses if poll["node"] == node]
        answered_ns = [poll["time"] for poll in polls if poll.get("role")]
        if not answered_ns or silences.excuse(Service(node)):
            continue
        since_ns, until_ns = max(began_ns, answered_ns[-1]), polls[-1]["time"]
        if until_ns - since_ns >= run.recovery.limit_s * NS:
            text = (
                f"{node} answered nothing in the {(until_ns - since_ns) / NS:.0f} s after {since_ns / NS:.1f} s, "
                f"although its process was running at the end; the limit is {run.recovery.limit_s:g} s"
            )
            details = {"node": node, "time": since_ns, "until": until_ns, "last_served": answered_ns[-1]}
            yield Anomaly(kind=STUCK_NODE, text=text, details=details, promise=NODE_RECOVERY)


def _is_conclusive(silence: Silence, run: RunOutline) -> bool:
    """Returns whether the load alone proves a failure. Unlike probes, it may try seldom, or only ask standbys."""
    was_tried = all(silence.ruled_out[node] >= MIN_FAILURES for node in run.client_nodes)
    return was_tried and not (run.has_short_timeout and error_code(silence.error) in TIMEOUTS)


class Outage(NamedTuple):
    """A silent service, and the others like it: the kinds of operation on the same node, or the keys."""

    service: Service
    silence: Silence
    alike: Sequence[Service]


def outages(failed: Mapping[Service, Silence], silent: Mapping[Service, Silence]) -> list[Outage]:
    """Groups the failed services, and leaves out those that the failure of a wider one explains.

    Other `silent` services join a group if they too have only failed since its silence began."""

    def scope(service: Service) -> tuple[bool, bool, bool, str]:
        """Sorts the cluster first, then its operations, its nodes, their operations, and the keys."""
        return service.key is not None, service.node is not None, service.kind is not None, service.node or ""

    found: list[Outage] = []
    for service in sorted(failed, key=lambda service: (scope(service), -failed[service].length_s)):
        reported_nodes = {outage.service.node for outage in found}
        if None in reported_nodes or (found and service.node in (None, *reported_nodes)):
            continue
        alike = [each for each in silent if scope(each) == scope(service) and each != service and silent[each].errors]
        lasting = [each for each in alike if silent[each].last_served_ns <= failed[service].since_ns]
        found.append(Outage(service, failed[service], [service, *lasting]))
    return found


def _find_leaderless_groups(
    recording: Recording, limit_s: float, *, start: Event, end_ns: float, unpolled_s: float
) -> Iterator[Anomaly]:
    """Yields an anomaly for each group that stayed leaderless for `limit_s` between `start` and `end_ns`.

    A group that is leaderless in its last poll is assumed to have stayed so for another `unpolled_s`."""
    if start.type is not EventType.OK:
        return
    all_polls = [poll for poll in recording.statuses if poll["time"] < end_ns]
    for group, polls in _split_by_group(all_polls).items():
        serving_ns = [poll["time"] for poll in polls if poll.get("role") in SERVING_ROLES]
        if not serving_ns or serving_ns[0] > start.time:  # it had never served, so it has nothing to recover
            continue
        recovered_ns = next((time for time in serving_ns if time > start.time), inf)
        leaderless_polls = [poll for poll in polls if start.time < poll["time"] < recovered_ns]
        if not leaderless_polls:
            continue
        until_ns = leaderless_polls[-1]["time"]
        polled_s = (until_ns - start.time) / NS
        leaderless_s = polled_s + unpolled_s if recovered_ns == inf else polled_s
        if leaderless_s <= limit_s:
            continue
        operations = recording.history.operations
        if group != _UNSHARDED:
            operations = operations_by_group(operations, all_polls).get(group, ())
        if not _requests_prove_quorum(operations, start.time, min(recovered_ns, end_ns)):
            has_faults = injected_faults(recording.history.nemesis)
            healing = "all faults were healed" if has_faults else "the main phase ended"
            occasion = healing if start.f == HEAL else "the final restart"
            text = (
                f"no node{_in_group(group)} led or served in the {max(polled_s, limit_s):.0f} s after {occasion} at "
                f"{start.time / NS:.1f} s: {_describe_roles(leaderless_polls)}; the limit is {limit_s:g} s"
            )
            yield Anomaly(kind=NO_RECOVERY, text=text, details={"time": start.time, "until": until_ns})


def _split_by_group(polls: Polls) -> Mapping[str, Polls]:
    return polls_by_group(polls) or {_UNSHARDED: polls}


def _requests_prove_quorum(operations: Sequence[Operation], begin_ns: int, end_ns: float) -> bool:
    """Returns whether a request in this period shows that the cluster worked, whatever its nodes reported."""
    served = (op for op in operations if begin_ns < op.invoke.time and op.done_ns < end_ns and is_served(op))
    return any(is_write(op) or op.invoke.read in (None, "linearizable") for op in served)


def _find_several_leaders(recording: Recording, limit_s: float, *, start: Event, end_ns: float) -> Iterator[Anomaly]:
    all_polls = [poll for poll in recording.statuses if poll["time"] < end_ns]
    groups = polled_groups(all_polls, recording.history.nemesis)
    for group, polls in _split_by_group(all_polls).items():
        later_polls = [poll for poll in polls if poll["time"] > start.time]
        leaders = _lasting_leaders(later_polls, min(limit_s, SEVERAL_LEADERS_S))
        if len(groups[group].usual_leaders) == 1 and len(leaders) > 1:
            length_s = (later_polls[-1]["time"] - start.time) / NS
            text = (
                f"{' and '.join(leaders)} still claimed to lead{_in_group(group)} {length_s:.0f} s after all faults "
                "were healed; before the first fault there was one leader"
            )
            times = {"time": start.time, "until": later_polls[-1]["time"]}
            yield Anomaly(kind="several-leaders", text=text, details=times, promise=CONVERGENCE)


def _lasting_leaders(polls: Polls, seconds: float) -> list[str]:
    """Returns the nodes that claimed to lead in every poll of the last `seconds`, if the polls cover that long."""
    if not polls:
        return []
    since_ns = polls[-1]["time"] - seconds * NS
    if since_ns < polls[0]["time"]:
        return []
    roles: dict[str, set[str | None]] = {}
    for poll in polls:
        if poll["time"] >= since_ns:
            roles.setdefault(poll["node"], set()).add(poll.get("role"))
    return sorted(node for node, seen in roles.items() if seen == {LEADER})


@derived_once
def track_silences(recording: Recording, run: RunOutline) -> Silences:
    """Replays a run's events and polls in time order, to find who is silent at its end."""
    silences = Silences(run.client_nodes, run.recovery or RecoveryTerms(inf), run.roles, run.owners)
    silences.is_sharded = any("groups" in poll for poll in recording.statuses)
    # An assisted system needs a hook to recover, which runs just before the final reads. Its silences count from then.
    assisted_ns = run.final_reads_ns if run.recovery is not None and run.recovery.assisted else None
    polls = deque(recording.statuses)

    def observe_polls_before(time_ns: float) -> float:
        """Returns the time of the next poll."""
        while polls and polls[0]["time"] < time_ns:
            poll = polls.popleft()
            silences.observe_poll(poll["node"], poll["time"], poll.get("role"))
        return polls[0]["time"] if polls else inf

    next_poll_ns = -inf
    for event in recording.history.stream():
        if event.time > next_poll_ns:
            next_poll_ns = observe_polls_before(event.time)
        if assisted_ns is not None and event.time >= assisted_ns:
            silences.restart(event.time)
            assisted_ns = None
        silences.observe(event)
    observe_polls_before(inf)
    return silences


def _outage_anomaly(outage: Outage, recording: Recording, limit_s: float) -> Anomaly:
    node, silence = outage.service.node, outage.silence
    details = {
        "node": node,
        "operations": sorted({each.kind.name for each in outage.alike if each.kind}),
        "keys": [each.key for each in outage.alike if each.key],
        "error": silence.error,
    }
    times = {"time": silence.since_ns, "until": silence.until_ns}
    times |= {"last_served": silence.last_served_ns, "first_failed": silence.first_failed_ns}
    return Anomaly(
        kind=STUCK_NODE if node else NO_RECOVERY,
        text=f"{describe_outage(outage, recording.statuses)}; the limit is {limit_s:g} s",
        details={name: value for name, value in details.items() if value} | times,
        promise=NODE_RECOVERY if node else RECOVERY,
    )


def describe_outage(outage: Outage, polls: Polls) -> str:
    """Returns a clause such as "n1 served no write in the 60 s after ...", with the evidence."""
    service, silence = outage.service, outage.silence
    text = (
        f"{_describe_failure(outage)} in the {silence.length_s:.0f} s after {silence.since_ns / NS:.1f} s, "
        "when no fault was active"
    )
    evidence = []
    if len(outage.alike) > 1 and silence.errors:
        evidence.append(f"requests failed with {silence.error}")
    elif silence.errors:
        evidence.append(f"{plural(silence.errors.total(), 'request')} failed ({silence.error})")
    if service == CLUSTER and polls:
        evidence.append(f"at the end {_describe_roles(polls)}")
    elif service.kind is None and (last := _last_polls(polls).get(service.node or "")) is not None:
        answers = f"it still answered polls ({last.get('role')})"
        evidence.append(answers if is_up(last) else "it did not answer polls")
    return f"{text}: {', and '.join(evidence)}" if evidence else text


def _describe_failure(outage: Outage) -> str:
    service = outage.service
    if service.key is not None:
        keys = list_names(sorted({str(each.key) for each in outage.alike}), "more keys")
        action = "update" if service.kind else "read the acknowledged data of"
        return f"{service.node or 'the cluster'} could not {action} {keys}"
    return f"{service.node or 'the cluster'} served {'no ' + name_kinds(outage.alike) if service.kind else 'nothing'}"


def name_kinds(services: Iterable[Service]) -> str:
    """Returns a phrase such as "register cas or write"."""
    names: dict[str, list[str]] = {}
    for kind in sorted({each.kind for each in services if each.kind}):
        names.setdefault(kind.workload, []).append(kind.name)
    return " or ".join(f"{workload} {' or '.join(own)}".strip() for workload, own in names.items())


def _in_group(group: str) -> str:
    return "" if group == _UNSHARDED else f" in group {group}"


def _describe_roles(polls: Polls) -> str:
    roles = {node: poll.get("role") for node, poll in sorted(_last_polls(polls).items())}
    return join_and([f"{node} was {role}" if role else f"{node} did not answer" for node, role in roles.items()])


def _last_polls(polls: Polls) -> dict[str, Mapping[str, Any]]:
    return {poll["node"]: poll for poll in polls}


def without_endless_recoveries(result: Result) -> Result:
    """Removes the slow recoveries that never ended, for a run in which `no-recovery` reports them with their error."""
    kept = [each for each in result.anomalies if each.kind != "slow-recovery" or each.details.get("recovered", True)]
    if len(kept) == len(result.anomalies):
        return result
    if kept:
        return msgspec.structs.replace(result, anomalies=kept)
    return msgspec.structs.replace(result, verdict=Verdict.UNKNOWN, anomalies=[], reason="the system did not recover")
