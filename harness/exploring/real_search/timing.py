"""Derives the pace of a run from what earlier runs measured, so that the cluster keeps working.

A search begins with a calibration run, which takes the leader away once, under the server's own settings. Later runs
refine its figures, because a lower election timeout shortens the failover, and a busy machine lengthens everything.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from math import log
from statistics import median, median_low
from typing import Final, NamedTuple

from raftstorm.harness.exploring.real_search.reach import Reach

CALIBRATION_S: Final = (4.0, 15.0, 45.0)
"""How long each calibration run waits for a failover. The next one is needed only if there was none."""
DEFAULT_FAILOVER_S: Final = 1.0
MIN_FAILOVER_S: Final = 0.25
DEFAULT_LATENCY_S: Final = 0.05
DEFAULT_COSTS_S: Final = (0.2, 0.8)
RECENT_RUNS: Final = 6
TARGET_STALL: Final = 0.25
REST_RANGE: Final = (0.5, 4.0)


class Observed(NamedTuple):
    """A finished run: the names of the parameters that it changed, and its figures."""

    changed: frozenset[str]
    reach: Reach


@dataclass(frozen=True)
class Timing:
    failover_s: float
    latency_s: float
    served_per_s: float
    writes_per_s: float
    rest: float
    """Scales the pauses between faults."""
    costs_s: Mapping[str, tuple[float, float]]

    def inject_s(self, kind: str) -> float:
        return self.costs_s.get(kind, DEFAULT_COSTS_S)[0]

    def heal_s(self, kind: str) -> float:
        return self.costs_s.get(kind, DEFAULT_COSTS_S)[1]

    def fault_s(self, kind: str) -> float:
        """Returns how much of a run one fault takes, with the pause after it."""
        return self.inject_s(kind) + 2.5 * self.failover_s + self.heal_s(kind)


def calibration_s(runs: Sequence[Observed]) -> float | None:
    """Returns how long the next run should keep the leader away, or None if the search is calibrated."""
    if len(runs) >= len(CALIBRATION_S) or any(run.reach.failovers_s or not run.reach.unanswered_s for run in runs):
        return None
    return CALIBRATION_S[len(runs)]


def estimate_timing(runs: Sequence[Observed], changed: Collection[str]) -> Timing:
    """Returns the timing for a run that changes these parameters."""
    # Small thresholds make a server slower.
    alike = ([run for run in runs if bool(run.changed) == bool(changed)] or runs)[-RECENT_RUNS:]
    latencies = [run.reach.latency_s for run in alike if run.reach.latency_s is not None]
    costs = {}
    for kind in {kind for run in runs for kind in run.reach.costs_s}:
        recent = [run.reach.costs_s[kind] for run in runs if kind in run.reach.costs_s][-RECENT_RUNS:]
        costs[kind] = (median(inject for inject, _ in recent), median(heal for _, heal in recent))
    writes_per_s = median(
        [run.reach.writes / max(run.reach.seconds - run.reach.stalled_s, 1.0) for run in alike] or [0.0]
    )
    served_per_s = max((run.reach.served_per_s for run in alike), default=0.0)
    latency_s = median(latencies) if latencies else DEFAULT_LATENCY_S
    return Timing(
        max(MIN_FAILOVER_S, _failover_s(runs, changed)), latency_s, served_per_s, writes_per_s, _rest(runs), costs
    )


def _failover_s(runs: Sequence[Observed], changed: Collection[str]) -> float:
    """Predicts the failover time from the one parameter that best explains the measured ones."""
    samples = [(run.changed, max(MIN_FAILOVER_S, each)) for run in runs for each in run.reach.failovers_s]
    if not samples:
        return DEFAULT_FAILOVER_S

    def typical(name: str, is_changed: bool) -> float:
        return median_low([each for names, each in samples if (name in names) == is_changed] or [samples[0][1]])

    def error(name: str) -> float:
        misses = (
            max(0.0, log(each / typical(name, name in run.changed)))
            for run in runs
            for each in run.reach.unanswered_s
            if each > 0
        )
        return sum(abs(log(each / typical(name, name in names))) for names, each in samples) + sum(misses)

    best = min(sorted({name for run in runs for name in run.changed}), key=error, default="")
    return typical(best, best in changed)


def _rest(runs: Sequence[Observed]) -> float:
    """Lengthens the pauses after each run that stalled too much, and shortens them after the others."""
    rest = 1.0
    for run in runs[1:]:
        stalled = run.reach.stalled_share
        rest = min(max(rest * (1 + min(stalled - TARGET_STALL, TARGET_STALL)), REST_RANGE[0]), REST_RANGE[1])
    return rest
