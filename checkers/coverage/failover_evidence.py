"""Looks for a timely failover in a finished run, and for an outage that casts doubt on it.

Both take less than a violation (cluster/tolerance.py). Other faults only make a failover harder, so they do not spoil a
witness. And an outage need not be the system's fault to keep us from saying that writes resume in time.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from operator import itemgetter

import numpy as np

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.fault_intervals import NEVER_NS, FaultInterval, injected_faults
from raftstorm.checkers.cluster.leadership import of_highest_term
from raftstorm.checkers.cluster.node_timelines import LEADER
from raftstorm.checkers.cluster.period_index import PeriodIndex
from raftstorm.checkers.cluster.service_columns import service_columns
from raftstorm.checkers.cluster.tolerance import Tolerance, sole_victims
from raftstorm.checkers.coverage.run_outline import RunOutline
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.history import Operation
from raftstorm.checkers.liveness.outages import Gap, longest_gap
from raftstorm.checkers.liveness.recovery_time import load_pauses
from raftstorm.checkers.promises import PromiseWitness
from raftstorm.checkers.units import NS

_VERBS = {Effect.STOPS_PROCESS: "stopped", Effect.PAUSES_PROCESS: "paused"}


class FailoverEvidence:
    def __init__(self, recording: Recording, run: RunOutline, tolerance: Tolerance) -> None:
        history, self._polls, self._tolerance = recording.history, recording.statuses, tolerance
        table = service_columns(recording)
        self._writes = table.take(table.writes)
        served = self._writes.served_writes()
        self._served_writes = served.take(np.argsort(served.invoked))
        self._faults = injected_faults(history.nemesis, history.operations, recording.exits)
        self._pauses = [Gap(*pause) for pause in load_pauses(history.nemesis)]
        self._end_ns = int(table.called[table.called < run.main[1]].max(initial=0))

    def long_outage(self) -> str:
        """Describes an outage beyond the limit that began while only one node was disturbed, if there is one."""
        for node, begin_ns, end_ns in self._disturbances():
            if end_ns - begin_ns > self._tolerance.limit_s * NS and self._tolerance.is_promised_for(node):
                writes = self._writes.overlapping(begin_ns, end_ns)
                writes = writes.take(writes.served | ~writes.is_on(node))
                outside = [Gap(0, begin_ns), Gap(end_ns, NEVER_NS), *self._pauses]
                if (seconds := longest_gap(writes, outside, of_writes=True).length / NS) > self._tolerance.limit_s:
                    return f"writes stopped for {seconds:.1f} s when only {node} was disturbed, but that was no proof"
        return ""

    def _disturbances(self) -> Iterator[tuple[str, int, int]]:
        """Yields each period from when faults concern just one node, until a fault concerns another."""
        by_time = PeriodIndex(self._faults, lambda fault: (fault.from_ns, fault.until_ns - 1))
        since_ns: dict[str, int] = {}
        for time_ns in sorted({time for fault in self._faults for time in (fault.from_ns, fault.until_ns)}):
            if active := [sole_victims(fault) for fault in by_time.overlapping(time_ns, time_ns)]:
                nodes = sorted(set.intersection(*active))
                yield from ((n, since_ns[n], min(time_ns, self._end_ns)) for n in since_ns if n not in nodes)
                since_ns = {node: since_ns.get(node, time_ns) for node in nodes}
        yield from ((node, since_ns[node], self._end_ns) for node in since_ns)

    def witness(self) -> PromiseWitness | str:
        """Prefers the loss of a leader, and then the slowest failover."""
        found, reason = list[PromiseWitness](), "no fault kept a single node away"
        has_leaders = any(poll.get("role") == LEADER for poll in self._polls)
        for fault in self._faults:
            if Effect.CHANGES_MEMBERSHIP in fault.effects:
                reason = "the membership changed"
                break
            away = self._tolerance.nodes_away(fault) if fault.effective else []
            if len(away) == len(sole_victims(fault)) == 2:  # the cut between two nodes counts as the leader's isolation
                away = [
                    node for node in self._leaders_before(fault.requested_ns) or fault.names("targets") if node in away
                ][:1]
            if away:
                reason = "no write succeeded in time while a fault kept a node away"
            if away and (write := self._first_write(fault, away)):
                found += [
                    self._describe(fault, node, write, has_leaders)
                    for node in filter(self._tolerance.is_promised_for, away)
                ]
        return max(found, key=lambda each: (not each.caveat, each.seconds)) if found else reason

    def _first_write(self, fault: FaultInterval, away: list[str]) -> Operation | None:
        """An isolated leader may still acknowledge writes, and something else may have ended the fault early."""
        begin_ns, end_ns = fault.surely_ns(self._end_ns)
        deadline_ns = min(end_ns, fault.from_ns + self._tolerance.limit_s * NS)
        writes = self._served_writes.overlapping(begin_ns, deadline_ns)
        timely = writes.take((begin_ns <= writes.called) & (writes.done <= deadline_ns) & ~writes.is_on(*away))
        return timely[timely.done.argmin()] if timely else None

    def _describe(self, fault: FaultInterval, node: str, write: Operation, has_leaders: bool) -> PromiseWitness:
        seconds = (write.done_ns - fault.onset(node).latest) / NS
        verb = next((verb for effect, verb in _VERBS.items() if effect in fault.effects), "cut off")
        text, caveat = f"a write succeeded {seconds:.1f} s after {node} was {verb}", ""
        if self._leaders_before(fault.requested_ns) == [node]:
            text = f"writes resumed {seconds:.1f} s after the leader {node} was {verb}"
        elif has_leaders:
            caveat = "tested on a follower only"
        return PromiseWitness(
            text, operations=[write.invoked], nodes=[node], fault=fault.id, seconds=seconds, caveat=caveat
        )

    def _leaders_before(self, time_ns: int) -> list[str]:
        first, last = (bisect_left(self._polls, time, key=itemgetter("time")) for time in (time_ns - 2 * NS, time_ns))
        latest = {poll["node"]: poll for poll in self._polls[first:last]}
        return [
            *of_highest_term({n: poll.get("term") or 0 for n, poll in latest.items() if poll.get("role") == LEADER})
        ]
