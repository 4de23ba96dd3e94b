"""Derives timeouts and the lengths of faults from what earlier runs measured.

A search begins with a calibration run, which takes the leader away once, under the server's own settings. Later runs
refine its figures, because a lower election timeout shortens the failover, and a busy machine lengthens everything.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from math import log
from statistics import median, median_low
from typing import Final, NamedTuple

from raftstorm.harness.exploring.real_search.reach import Reach
from raftstorm.harness.exploring.real_search.rewards import MAX_STALLED_SHARE
from raftstorm.harness.exploring.trial import Outcome

CALIBRATION_S: Final = (15.0, 45.0)
"""How long each calibration run waits for a failover. The second is needed only if there was none."""
DEFAULT_FAILOVER_S: Final = 1.0
MIN_FAILOVER_S: Final = 0.25
DEFAULT_LATENCY_S: Final = 0.05
RECENT_RUNS: Final = 10


class Observed(NamedTuple):
    """A finished run: the names of the parameters that it changed, and its figures."""

    changed: frozenset[str]
    reach: Reach


def observed(outcomes: Iterable[Outcome]) -> list[Observed]:
    return [Observed(setting_names(each.choices.get("param", ())), each.reach) for each in outcomes if each.reach]


def setting_names(settings: Iterable[str]) -> frozenset[str]:
    return frozenset(setting.partition("=")[0] for setting in settings)


@dataclass(frozen=True)
class Timing:
    failover_s: float
    latency_s: float
    served_per_s: float
    writes_per_s: float
    surplus_s: float
    """How much less the recent runs have stalled than their length allowed."""
    followers: int
    """How many every replication group has had."""

    def stalled_share(self, length_s: float) -> float:
        """Returns the share of a run of this length that may be stalled."""
        share = MAX_STALLED_SHARE + self.surplus_s / length_s
        return min(max(0.7 * MAX_STALLED_SHARE, share), 1.5 * MAX_STALLED_SHARE)

    @property
    def effect_s(self) -> float:
        """How long an outage waits for its effect. Some faults leave no quorum that could have one."""
        return round(1.5 + 2.5 * self.failover_s, 3)

    @property
    def timeout_s(self) -> float:
        """How long a fault waits for the last node to come back."""
        return round(5 + 5 * self.failover_s, 3)


def calibration_s(runs: Sequence[Observed]) -> float | None:
    """Returns how long the next run should wait for a failover, or None if the search is calibrated."""
    if len(runs) >= len(CALIBRATION_S) or any(run.reach.failovers_s or not run.reach.unanswered_s for run in runs):
        return None
    return CALIBRATION_S[len(runs)]


def calibration_failure(runs: Sequence[Observed]) -> str | None:
    """Says that the search works with an assumed failover time, if it does."""
    waits_s = [each for run in runs for each in run.reach.unanswered_s]
    if not waits_s or calibration_s(runs) or any(run.reach.failovers_s for run in runs):
        return None
    return (
        f"no failover was measured, although the leader was away for {max(waits_s):.0f} s, so the search assumes "
        f"{DEFAULT_FAILOVER_S:g} s. Check with `raftstorm doctor` that status() reports a new leader."
    )


def estimate_timing(runs: Sequence[Observed], changed: Collection[str]) -> Timing:
    """Returns the timing for a run that changes these parameters."""
    # Small thresholds make a server slower.
    alike = [run.reach for run in runs if bool(run.changed) == bool(changed)] or [run.reach for run in runs]
    alike = alike[-RECENT_RUNS:]
    latencies = [run.latency_s for run in alike if run.latency_s is not None]
    return Timing(
        failover_s=max(MIN_FAILOVER_S, _failover_s(runs, changed)),
        latency_s=median(latencies or [DEFAULT_LATENCY_S]),
        served_per_s=max((run.served_per_s for run in alike), default=0.0),
        writes_per_s=median([run.writes / max(run.seconds - run.stalled_s, 1.0) for run in alike] or [0.0]),
        surplus_s=sum(MAX_STALLED_SHARE * run.reach.seconds - run.reach.stalled_s for run in runs[-RECENT_RUNS:]),
        followers=min((run.reach.followers for run in runs), default=0),
    )


def _failover_s(runs: Sequence[Observed], changed: Collection[str]) -> float:
    """Predicts the failover time from the one parameter that best explains the measured ones."""
    samples = [(run.changed, max(MIN_FAILOVER_S, each)) for run in runs for each in run.reach.failovers_s]
    if not samples:
        return DEFAULT_FAILOVER_S
    names = sorted({name for run in runs for name in run.changed})
    typical = {
        (name, is_changed): median_low(
            [each for own, each in samples if (name in own) == is_changed] or [samples[0][1]]
        )
        for name in ("", *names)
        for is_changed in (False, True)
    }

    def error(name: str) -> float:
        return sum(abs(log(each / typical[name, name in own])) for own, each in samples)

    best = min(names, key=error, default="")
    return typical[best, best in changed]
