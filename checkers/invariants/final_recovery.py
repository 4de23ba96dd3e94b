"""Checks that the cluster recovers once all faults are healed.

Clients send nothing while the harness waits for that, so the evidence is what the nodes report in the status polls.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.fault_intervals import HEAL
from raftstorm.checkers.cluster.leadership import polled_groups
from raftstorm.checkers.cluster.node_timelines import LEADER
from raftstorm.checkers.cluster.replication_groups import polls_by_group
from raftstorm.checkers.events import FINAL_RESTART, EventType
from raftstorm.checkers.invariants.outages import NS
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

Polls = Sequence[Mapping[str, Any]]

NAME: Final = "recovery"
SERVING_ROLES: Final = (LEADER, "ready")
SEVERAL_LEADERS_S: Final = 20.0
"""Several leaders count after this long even if the limit is higher, because a run does not wait much longer."""


def check_final_recovery(recording: Recording, limit_s: float, *, overloaded: bool) -> Result | None:
    """Returns a result only if the cluster did not recover. On an overloaded machine, its verdict is unknown."""
    anomalies = list(_anomalies(recording, limit_s))
    if not anomalies:
        return None
    if overloaded:
        reason = f"{anomalies[0].text}, but the machine was overloaded"
        return Result(checker=NAME, verdict=Verdict.UNKNOWN, reason=reason)
    promise = f"As configured, the cluster recovers within {limit_s:g} s after all faults are healed."
    return Result(checker=NAME, verdict=Verdict.INVALID, anomalies=anomalies, details={"promise": promise})


def excuse_slow_recovery(result: Result) -> Result:
    """For a run on an overloaded machine, makes a result unknown if all that it found is slow recoveries."""
    if {anomaly.kind for anomaly in result.anomalies} != {"slow-recovery"}:
        return result
    reason = f"{result.anomalies[0].text}, but the machine was overloaded"
    return Result(checker=result.checker, verdict=Verdict.UNKNOWN, reason=reason, details=result.details)


def _anomalies(recording: Recording, limit_s: float) -> Iterator[Anomaly]:
    nemesis = recording.history.nemesis
    healed_ns = next((event.time for event in nemesis if event.f == HEAL and event.type is EventType.OK), None)
    if healed_ns is None:
        return
    end_ns = next((event.time for event in nemesis if event.f == FINAL_RESTART), float("inf"))
    polls = [poll for poll in recording.statuses if poll["time"] < end_ns]
    groups = polled_groups(polls, nemesis)
    for name, own in (polls_by_group(polls) or {"": polls}).items():
        where = f" in group {name}" if name else ""
        after = [poll for poll in own if poll["time"] > healed_ns]
        served_before = any(poll.get("role") in SERVING_ROLES for poll in own if poll["time"] <= healed_ns)
        if served_before and (waited_s := _seconds_without_service(after, healed_ns)) > limit_s:
            text = (
                f"no node{where} reported that it leads or serves for {waited_s:.0f} s after all faults were healed "
                f"at {healed_ns / NS:.3f} s; the limit is {limit_s:g} s"
            )
            yield Anomaly(kind="no-recovery", text=text)
        span_s = min(limit_s, SEVERAL_LEADERS_S)
        if len(groups[name].usual_leaders) == 1 and len(leaders := _lasting_leaders(after, span_s)) > 1:
            text = (
                f"{' and '.join(leaders)} still claimed to lead{where} {(after[-1]['time'] - healed_ns) / NS:.0f} s "
                "after all faults were healed; before the first fault there was one leader"
            )
            yield Anomaly(kind="several-leaders", text=text)


def _seconds_without_service(polls: Polls, healed_ns: int) -> float:
    last_ns = healed_ns
    for poll in polls:
        if poll.get("role") in SERVING_ROLES:
            break
        last_ns = poll["time"]
    return (last_ns - healed_ns) / NS


def _lasting_leaders(polls: Polls, seconds: float) -> list[str]:
    """Returns the nodes that claimed to lead in every poll of the last `seconds`, if the polls cover that long."""
    if not polls or (since_ns := polls[-1]["time"] - seconds * NS) < polls[0]["time"]:
        return []
    roles: dict[str, set[str | None]] = {}
    for poll in polls:
        if poll["time"] >= since_ns:
            roles.setdefault(poll["node"], set()).add(poll.get("role"))
    return sorted(node for node, seen in roles.items() if seen == {LEADER})
