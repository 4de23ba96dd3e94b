"""Checks that a lease expires in bounded time while the leader is stable.

No system can expire a lease without a leader, and a new leader may restart its time to live. So only *calm periods*
count: one node reports being leader in one term, and no fault is active except clock faults. Wall-clock faults are no
excuse, since a time to live must run on a monotonic clock.

A lease is overdue if, within one calm period and with no grant or renewal in between, acquires are promptly and
continuously refused as "held" for longer than the bound. Those refusals also show that the system was serving requests.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from operator import attrgetter
from typing import Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.fault_intervals import FaultInterval, injected_faults
from raftstorm.checkers.cluster.leadership import polled_groups
from raftstorm.checkers.cluster.period_index import PeriodIndex
from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.invariants.range_queries import PrefixMax
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "Under a stable leader, a lease expires soon after its time to live."
GRACE_S: Final = 5.0
"""The allowance for rounding a time to live up, noticing the expiry, and committing it."""
MAX_GAP_NS: Final = 2_000_000_000
"""A longer silence, between status polls or refusals, could hide a stall."""


class CalmPeriod(NamedTuple):
    begin_ns: int
    end_ns: int
    leader: str


class _Streak(NamedTuple):
    """Consecutive refused acquires in one calm period. `holder` is the last grant or renewal before them."""

    holder: Operation
    period: CalmPeriod
    refusals: list[Operation]

    def is_continued_by(self, refusal: Operation, holder: Operation, period: CalmPeriod) -> bool:
        gap_ns = refusal.invoke.time - self.refusals[-1].done_ns
        return holder is self.holder and period is self.period and gap_ns <= MAX_GAP_NS


@dataclass(frozen=True)
class LeaseExpiry:
    """Checks that a lease of `ttl_s` lasts at most `limit_s` seconds of real time."""

    ttl_s: float
    limit_s: float
    name: str = "lease-expiry"

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings()
        periods = calm_periods(recording)
        streak_count = 0
        if periods:
            by_time = PeriodIndex(periods, attrgetter("begin_ns", "end_ns"))
            for key, operations in by_key(recording.history.operations).items():
                budget.spend()
                requests = [op for op in operations if op.f in ("acquire", "renew")]
                streaks = _streaks(requests, by_time)
                streak_count += len(streaks)
                for streak in self._overdue_streaks(streaks, requests):
                    self._report(findings, key, streak)

        result = findings.result(self.name, GUARANTEE, operations=streak_count, limit_s=self.limit_s)
        is_long_enough = any(period.end_ns - period.begin_ns > self.limit_s * 1e9 for period in periods)
        if not is_long_enough and _disturbances(recording) and not self._has_seen_expiry(recording):
            result.details["warnings"] = [
                f"Lease expiry was not checked: no lease was seen to expire, and no leader went {self.limit_s:.1f} s "
                "without a fault. "
                "To check it, run with --workload leases --nemesis none."
            ]
        return result

    def _has_seen_expiry(self, recording: Recording) -> bool:
        """Returns True if a lock was granted again within the limit, although its holder had tried no release.

        A server whose leases last too long shows no such grant, however short the calm periods are."""
        for operations in by_key(recording.history.operations).values():
            released = [op.invoke.value for op in operations if op.f == "release"]
            grants = [op for op in operations if op.f == "acquire" and op.outcome is EventType.OK]
            for earlier, later in pairwise(sorted(grants, key=attrgetter("done_ns"))):
                if earlier.value not in released and later.done_ns - earlier.invoke.time <= self.limit_s * 1e9:
                    return True
        return False

    def _overdue_streaks(self, streaks: Sequence[_Streak], requests: Sequence[Operation]) -> Iterator[_Streak]:
        indeterminate_ns = sorted(op.invoke.time for op in requests if op.outcome is EventType.INFO)
        for streak in streaks:
            first, last = streak.refusals[0], streak.refusals[-1]
            # An indeterminate acquire or renewal may take effect at any later time, and start a new lease.
            max_leases = 1 + bisect_right(indeterminate_ns, last.done_ns)
            if last.invoke.time - first.done_ns > max_leases * self.limit_s * 1e9:
                yield streak

    def _report(self, findings: Findings, key: str | None, streak: _Streak) -> None:
        holder, first, last = streak.holder, streak.refusals[0], streak.refusals[-1]
        lasted_s = round((last.invoke.time - holder.done_ns) / 1e9, 3)
        verb, token = ("renewed", holder.invoke.value) if holder.f == "renew" else ("acquired", holder.value)

        text = (
            f"process {holder.process} {verb} a lease of {self.ttl_s:g} s {at(holder.done_ns)} with the "
            f"token {value(token)}, and the lock was still held {lasted_s:.1f} s later, although "
            f"{streak.period.leader} remained leader and responded to {len(streak.refusals)} acquires meanwhile"
        )
        findings.report("lease-expired-late", text, holder, first, last, key=key, token=token, lasted_s=lasted_s)


def _streaks(requests: Sequence[Operation], periods: PeriodIndex[CalmPeriod]) -> list[_Streak]:
    """Groups the prompt refusals among the acquires and renewals of one lock into streaks."""
    grants = [op for op in requests if op.outcome is EventType.OK]
    latest_grant = PrefixMax(grants, order_by=lambda op: op.invoke.time, maximize=lambda op: op.done_ns)
    streaks: list[_Streak] = []
    for refusal in sorted(filter(_is_prompt_refusal, requests), key=lambda op: op.invoke.time):
        begin_ns, end_ns = refusal.span_ns
        holder = latest_grant.before(end_ns + 1)  # the last to complete, of the grants that were requested by then
        period = next((period for period in periods.overlapping(begin_ns, begin_ns) if end_ns <= period.end_ns), None)
        if holder is None or period is None:
            continue
        if holder.done_ns > begin_ns:  # the refusal overlaps a grant, so it is unclear which lease it met
            continue
        if streaks and streaks[-1].is_continued_by(refusal, holder, period):
            streaks[-1].refusals.append(refusal)
        else:
            streaks.append(_Streak(holder, period, [refusal]))
    return streaks


def _is_prompt_refusal(op: Operation) -> bool:
    refused = op.outcome is EventType.FAIL and op.completion is not None and op.completion.error == "held"
    return refused and op.done_ns - op.invoke.time <= MAX_GAP_NS


def _disturbances(recording: Recording) -> list[FaultInterval]:
    """Returns the faults that may delay an expiry. A wrong clock must not."""
    return [fault for fault in injected_faults(recording.history.nemesis) if fault.effects != {Effect.SKEWS_CLOCK}]


def calm_periods(recording: Recording) -> list[CalmPeriod]:
    faults = PeriodIndex(_disturbances(recording), attrgetter("from_ns", "until_ns"))
    groups = polled_groups(recording.statuses, recording.history.nemesis).values()
    leader_polls = sorted((state.time, state.node, state.term) for group in groups for state in group.leading_after())
    periods: list[CalmPeriod] = []
    previous_ns, previous_leadership = 0, None
    for time_ns, node, term in leader_polls:
        continues = (node, term) == previous_leadership and time_ns - previous_ns <= MAX_GAP_NS
        if continues and not any(faults.overlapping(previous_ns, time_ns)):
            periods[-1] = periods[-1]._replace(end_ns=time_ns)
        else:
            periods.append(CalmPeriod(time_ns, time_ns, node))
        previous_ns, previous_leadership = time_ns, (node, term)
    return [period for period in periods if period.end_ns > period.begin_ns]
