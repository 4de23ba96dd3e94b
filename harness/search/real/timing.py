"""Derives what episodes wait for, and for how long at most, from what earlier runs measured.

A search begins with a calibration run, which takes the leader away until it is replaced. Later runs refine its figures,
because other settings change the failover time, and a busy machine lengthens everything.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from math import inf
from statistics import median, median_high
from typing import Any, Final, NamedTuple

from raftstorm.checkers.cold_data import COLD_DATA
from raftstorm.harness.episodes.timing import (
    CALIBRATION_S,
    DEFAULT_FAILOVER_S,
    DEFAULT_LATENCY_S,
    DEFAULT_WRITES_PER_S,
    MIN_FAILOVER_S,
    Timing,
    timeout_for,
)
from raftstorm.harness.options.plugin_selection import NONE
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.main_phase import MainPhase

UNMEASURED_FACTOR: Final = 2
"""Settings that no run has measured are assumed to fail over this many times as slowly as the usual ones."""
RECENT_RUNS: Final = 10


class Observed(NamedTuple):
    """A finished run, with the names of the parameters that it changed and the kinds of fault that took effect."""

    changed: frozenset[str]
    main_phase: MainPhase
    kinds: Collection[str] = ()


def is_contention(choices: Mapping[str, Any]) -> bool:
    """Returns True for a run that the search has given no faults on purpose. Its timing says nothing about others."""
    return list(choices.get("nemesis", ())) == [NONE]


def has_cold_data(choices: Mapping[str, Any]) -> bool:
    """Returns True for a maintenance run. Its timing does not predict that of other runs."""
    return COLD_DATA in choices.get("load-shape", ())


def observed(outcomes: Iterable[FinishedRun]) -> list[Observed]:
    return [
        Observed(setting_names(run.choices.get("param", ())), run.main_phase, run.faults)
        for run in outcomes
        if run.main_phase and not (is_contention(run.choices) or has_cold_data(run.choices))
    ]


def setting_names(settings: Iterable[str]) -> frozenset[str]:
    return frozenset(setting.partition("=")[0] for setting in settings)


def calibration_s(runs: Sequence[Observed]) -> float | None:
    """Returns how long the next run should wait for a failover, or None if the search is calibrated."""
    has_measured_failover = any(run.main_phase.failovers_s for run in runs)
    has_nothing_to_measure = any(not run.main_phase.unanswered_s for run in runs)  # no leader was ever away in that run
    if has_measured_failover or has_nothing_to_measure or len(runs) >= len(CALIBRATION_S):
        return None
    return CALIBRATION_S[len(runs)]


def calibration_failure(runs: Sequence[Observed]) -> str | None:
    """Says that the search works with an assumed failover time, if it does."""
    is_still_calibrating = calibration_s(runs) is not None
    if is_still_calibrating or any(run.main_phase.failovers_s for run in runs):
        return None
    waits_s = [seconds for run in runs for seconds in run.main_phase.unanswered_s]
    if not waits_s:  # no leader was ever away
        return None
    return (
        f"no failover was measured, although the leader was away for {max(waits_s):.0f} s, so the search assumes "
        f"{DEFAULT_FAILOVER_S:g} s. If the system should fail over, check its status() with `raftstorm doctor`."
    )


def estimate_timing(runs: Sequence[Observed], changed: Collection[str]) -> Timing:
    """Returns the timing for a run that changes these parameters, preferably from runs that changed the same ones."""
    all_runs = [run.main_phase for run in runs]
    with_same_settings = [run.main_phase for run in runs if run.changed == changed and run.main_phase.failovers_s]
    recent = (with_same_settings or all_runs)[-RECENT_RUNS:]
    measured_s = [seconds for run in recent for seconds in run.failovers_s]
    failover_s = max(MIN_FAILOVER_S, median_high(measured_s)) if measured_s else DEFAULT_FAILOVER_S
    min_timeout_s = 0.0
    if measured_s and not with_same_settings:
        failover_s *= UNMEASURED_FACTOR
        min_timeout_s = CALIBRATION_S[0]

    saturated = _saturated(recent) or _saturated(all_runs) or recent
    latencies_s = [run.latency_s for run in saturated if run.latency_s is not None]
    write_rates = [run.writes / max(run.seconds - run.stalled_s, 1.0) for run in saturated]
    return Timing(
        failover_s=failover_s,
        timeout_s=max(timeout_for(failover_s), min_timeout_s),
        latency_s=median(latencies_s) if latencies_s else DEFAULT_LATENCY_S,
        served_per_s=max((run.served_per_s for run in _saturated(saturated)), default=inf),
        writes_per_s=median(write_rates) if write_rates else DEFAULT_WRITES_PER_S,
        followers=median_high(run.followers for run in recent) if recent else 0,
        has_fixed_leader=calibration_failure(runs) is not None,
    )


def _saturated(runs: Iterable[MainPhase]) -> list[MainPhase]:
    """Returns the runs under full load on fast links. Only those show how much the cluster can serve."""
    return [run for run in runs if not run.background]
