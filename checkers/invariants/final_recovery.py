"""Checks that the cluster and each of its nodes recover once all faults are healed.

There are two kinds of evidence: requests that were still failing when the run ended (cluster/silences.py), and status
polls that show no leader, or several. There are also two limits: the system's own, in `run.recovery`, and the user's
--max-recovery, which applies only to the polls.

A run waits for recovery until the limit (harness/run/driver/recovery_wait.py). If it ended sooner, this checker finds
nothing, and coverage/evidence.py makes the verdict unknown.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from heapq import merge
from math import inf
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.fault_intervals import HEAL
from raftstorm.checkers.cluster.leadership import polled_groups
from raftstorm.checkers.cluster.node_timelines import LEADER, is_up
from raftstorm.checkers.cluster.replication_groups import operations_by_group, polls_by_group
from raftstorm.checkers.cluster.silences import CLUSTER, NO_RECOVERY, STUCK_NODE, Silence, Silences
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.coverage.run_outline import RunOutline
from raftstorm.checkers.events import FINAL_RESTART, Event, EventType
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.outages import NS, is_served, is_write
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

Polls = Sequence[Mapping[str, Any]]

NAME: Final = "recovery"
SERVING_ROLES: Final = (LEADER, "ready")
SEVERAL_LEADERS_S: Final = 20.0
"""Several leaders are an anomaly after this long even if the limit is higher, since a run does not wait much longer."""
POLL_GAP_S: Final = 1.5
"""The last poll may precede the end of the wait by this much."""


def check_final_recovery(
    recording: Recording, run: RunOutline, max_recovery_s: float | None = None, crashed: Collection[str] = ()
) -> Result | None:
    """Returns a result only if something did not recover. On an overloaded machine, its verdict is unknown.

    `max_recovery_s` is the user's limit. The `crashed` nodes have been reported already, and are left out.
    """
    nemesis = recording.history.nemesis
    healed = next((event for event in nemesis if event.f == HEAL and event.type is EventType.OK), None)
    if healed is None:
        return None
    anomalies: list[Anomaly] = []
    if max_recovery_s is not None:
        anomalies += _check_user_limit(recording, healed, max_recovery_s)
    is_cluster_reported = any(anomaly.kind == NO_RECOVERY for anomaly in anomalies)
    if run.recovery is not None and not is_cluster_reported:
        anomalies += _check_system_limit(recording, run, healed, crashed)
    if not anomalies:
        return None
    if run.overloaded:
        reason = f"{anomalies[0].text}, but the machine was overloaded"
        return Result(checker=NAME, verdict=Verdict.UNKNOWN, reason=reason)
    promise = "The cluster and each of its nodes serve again after all faults are healed."
    return Result(checker=NAME, verdict=Verdict.INVALID, anomalies=anomalies, details={"promise": promise})


def excuse_slow_recovery(result: Result) -> Result:
    """For a run on an overloaded machine, makes a result unknown if all that it found is slow recoveries."""
    if {anomaly.kind for anomaly in result.anomalies} != {"slow-recovery"}:
        return result
    reason = f"{result.anomalies[0].text}, but the machine was overloaded"
    return Result(checker=result.checker, verdict=Verdict.UNKNOWN, reason=reason, details=result.details)


def track_silences(recording: Recording, run: RunOutline) -> Silences:
    """Returns the state of the nodes at the end of a run."""
    silences = Silences(run.client_nodes, durable=run.recovery is None or run.recovery.durable)
    # An assisted system needs a hook to recover, which runs just before the final reads. Its silences count from then.
    assisted_ns = run.final_reads_ns if run.recovery is not None and run.recovery.assisted else None
    sources: list[Sequence[Event | Mapping[str, Any]]] = [recording.history.events, recording.statuses]
    for record in merge(*sources, key=_time_of):
        if not isinstance(record, Event):
            silences.observe_poll(record["node"], record["time"], is_up(record))
            continue
        if assisted_ns is not None and record.time >= assisted_ns:
            silences.restart(record.time)
            assisted_ns = None
        silences.observe(record)
    return silences


def describe_silence(node: str, silence: Silence, polls: Polls) -> str:
    """Returns a clause such as "n1 served nothing for 60 s ...", with the evidence."""
    text = (
        f"{node or 'the cluster'} served nothing in the {silence.length_s:.0f} s after {silence.since_ns / NS:.1f} s, "
        "when no fault was active"
    )
    evidence = []
    if silence.errors:
        evidence.append(f"{plural(silence.errors.total(), 'request')} failed ({silence.errors.most_common(1)[0][0]})")
    if node == CLUSTER and polls:
        evidence.append(f"at the end {_describe_roles(polls)}")
    elif (last := _last_polls(polls).get(node)) is not None:
        answers = f"its status() still answered ({last.get('role')})"
        evidence.append(answers if is_up(last) else "its status() did not answer")
    return f"{text}: {', and '.join(evidence)}" if evidence else text


class _Outage(NamedTuple):
    """The polls from the healing or the final restart until a node of the group first led or served."""

    start: Event
    polls: Polls
    recovered_ns: float
    """Infinite if the group never recovered."""

    @property
    def length_s(self) -> float:
        return float(self.polls[-1]["time"] - self.start.time) / NS

    def exceeds(self, limit_s: float, slack_s: float) -> bool:
        if self.recovered_ns == inf:
            return self.length_s + slack_s > limit_s
        return self.length_s > limit_s

    def to_anomaly(self, group: str, limit_s: float) -> Anomaly:
        occasion = "all faults were healed" if self.start.f == HEAL else "the final restart"
        text = (
            f"no node{_in_group(group)} led or served in the {max(self.length_s, limit_s):.0f} s after {occasion} at "
            f"{self.start.time / NS:.1f} s: {_describe_roles(self.polls)}; the limit is {limit_s:g} s"
        )
        return Anomaly(kind=NO_RECOVERY, text=text, details={"time": self.start.time, "until": self.polls[-1]["time"]})


def _outage_after(start: Event, polls: Polls) -> _Outage | None:
    serving_ns = [poll["time"] for poll in polls if poll.get("role") in SERVING_ROLES]
    has_served_before = bool(serving_ns) and serving_ns[0] <= start.time
    recovered_ns = next((time for time in serving_ns if time > start.time), inf)
    outage_polls = [poll for poll in polls if start.time < poll["time"] < recovered_ns]
    return _Outage(start, outage_polls, recovered_ns) if has_served_before and outage_polls else None


def _find_leaderless_groups(
    recording: Recording, after: Event, limit_s: float, end_ns: float = inf, slack_s: float = 0
) -> Iterator[Anomaly]:
    """Yields an anomaly for each group in which no node led or served for `limit_s` after an event.

    Only polls before `end_ns` count. If a group never recovered, its polls may fall short of the limit by `slack_s`."""
    if after.type is not EventType.OK:
        return
    polls = [poll for poll in recording.statuses if poll["time"] < end_ns]
    for name, group_polls in _split_by_group(polls).items():
        outage = _outage_after(after, group_polls)
        if outage is None or not outage.exceeds(limit_s, slack_s):
            continue
        operations = recording.history.operations
        if name:
            operations = operations_by_group(operations, polls).get(name, ())
        if not _requests_prove_quorum(operations, after.time, min(outage.recovered_ns, end_ns)):
            yield outage.to_anomaly(name, limit_s)


def _check_user_limit(recording: Recording, healed: Event, limit_s: float) -> Iterator[Anomaly]:
    """Applies the user's limit to the polls between the healing and the final restart."""
    nemesis = recording.history.nemesis
    end_ns = next((event.time for event in nemesis if event.f == FINAL_RESTART), inf)
    yield from _find_leaderless_groups(recording, healed, limit_s, end_ns)
    polls = [poll for poll in recording.statuses if poll["time"] < end_ns]
    groups = polled_groups(polls, nemesis)
    for name, group_polls in _split_by_group(polls).items():
        after = [poll for poll in group_polls if poll["time"] > healed.time]
        leaders = _lasting_leaders(after, min(limit_s, SEVERAL_LEADERS_S))
        if len(groups[name].usual_leaders) == 1 and len(leaders) > 1:
            text = (
                f"{' and '.join(leaders)} still claimed to lead{_in_group(name)} "
                f"{(after[-1]['time'] - healed.time) / NS:.0f} s after all faults were healed; before the first fault "
                "there was one leader"
            )
            yield Anomaly(kind="several-leaders", text=text)


def _check_system_limit(
    recording: Recording, run: RunOutline, healed: Event, crashed: Collection[str]
) -> list[Anomaly]:
    """Applies the system's own limit. Returns the failure of the whole cluster, or else those of single nodes."""
    assert run.recovery is not None
    limit_s = run.recovery.limit_s
    restarts = [event for event in recording.history.nemesis if event.f == FINAL_RESTART]
    last_disturbance = restarts[-1] if restarts else healed
    if run.recovery.assisted and (run.final_reads_ns or 0) < last_disturbance.time:
        return []  # the system needs the hook before the final reads to recover, and the run ended without it
    silences = track_silences(recording, run)
    # Only requests after the healing have a timeout long enough to tell a stuck node from a slow one.
    silence_anomalies = {
        node: _silence_anomaly(node, silence, recording.statuses, limit_s)
        for node, silence in silences.current().items()
        if silence.length_s >= limit_s and silence.until_ns > healed.time
    }
    leaderless = list(_find_leaderless_groups(recording, last_disturbance, limit_s, slack_s=POLL_GAP_S))
    has_cluster_recovered = not leaderless and CLUSTER not in silence_anomalies
    if has_cluster_recovered:
        return [silence_anomalies[node] for node in sorted(silence_anomalies) if node not in crashed]
    if crashed or CLUSTER in silences.excused():  # a reported crash, or lost data, explains the cluster's failure
        return []
    return leaderless or [silence_anomalies[CLUSTER]]


def _silence_anomaly(node: str, silence: Silence, polls: Polls, limit_s: float) -> Anomaly:
    text = f"{describe_silence(node, silence, polls)}; the limit is {limit_s:g} s"
    details = {"time": silence.since_ns, "until": silence.until_ns}
    if node == CLUSTER:
        return Anomaly(kind=NO_RECOVERY, text=text, details=details)
    return Anomaly(kind=STUCK_NODE, text=text, details={"node": node, **details})


def _split_by_group(polls: Polls) -> Mapping[str, Polls]:
    """Returns the polls of each replication group. An unsharded cluster is one group with an empty name."""
    return polls_by_group(polls) or {"": polls}


def _requests_prove_quorum(operations: Sequence[Operation], begin_ns: int, end_ns: float) -> bool:
    """Returns whether a request in this period shows that the cluster worked, whatever its nodes reported."""
    served = (op for op in operations if begin_ns < op.invoke.time and op.done_ns < end_ns and is_served(op))
    return any(is_write(op) or op.invoke.read in (None, "linearizable") for op in served)


def _in_group(name: str) -> str:
    return f" in group {name}" if name else ""


def _describe_roles(polls: Polls) -> str:
    roles = {node: poll.get("role") for node, poll in sorted(_last_polls(polls).items())}
    return join_and([f"{node} was {role}" if role else f"{node} did not answer" for node, role in roles.items()])


def _time_of(record: Event | Mapping[str, Any]) -> int:
    return record.time if isinstance(record, Event) else int(record["time"])


def _last_polls(polls: Polls) -> dict[str, Mapping[str, Any]]:
    return {poll["node"]: poll for poll in polls}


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
