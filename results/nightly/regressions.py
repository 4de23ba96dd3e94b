"""Detects performance regressions.

Timings vary so much from night to night that comparing them directly would raise an alarm almost every time. Such a
comparison therefore only raises a suspicion. Paired runs confirm it: the old and new versions alternate, with the same
seeds, in the same session.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import log
from statistics import median
from typing import Final

import msgspec

from raftstorm.results.analysis.cause.direct_violations import CRASH
from raftstorm.results.analysis.metrics import COSTS, THROUGHPUT
from raftstorm.results.analysis.same_failure import is_simulated_stall
from raftstorm.results.nightly.journal_entry import CellRun, Revision
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.versions import version_key, version_keys

MIN_RATIO: Final = 1.25
"""The smallest slowdown that is reported."""
RISK: Final = 0.05
"""The probability of a false alarm per nightly run, however many metrics are compared."""
MIN_SAMPLES: Final = 5
"""Fewer samples cannot rule out chance."""


class Regression(msgspec.Struct, frozen=True):
    cell: str
    figure: str
    """The name of the metric (see results/analysis/metrics.py)."""
    old: float
    """The median for the old version."""
    new: float
    pairs: int
    before: Revision
    since: Revision


def is_slower(pairs: Iterable[tuple[float, float]], *, more_is_better: bool = False, risk: float = RISK) -> bool:
    """Returns True if the second values are at least 25% worse in the median, and the difference is significant in a
    one-sided Wilcoxon signed-rank test of the log ratios.
    """
    ratios = [old / new if more_is_better else new / old for old, new in pairs if old > 0 and new > 0]
    if len(ratios) < MIN_SAMPLES or median(ratios) < MIN_RATIO:
        return False
    from scipy.stats import wilcoxon  # takes half a second to import, and is rarely needed

    differences = [log(ratio) for ratio in ratios if ratio != 1]
    return float(wilcoxon(differences, alternative="greater").pvalue) < risk


def suspected_regressions(current: NightlyResult, earlier: Sequence[NightlyResult]) -> dict[str, list[str]]:
    """Maps each test matrix cell to the metrics that look worse than with the previously tested version."""
    now, past = _by_cell([current]), _by_cell(earlier)
    suspects = {}
    for cell, runs in now.items():
        last = version_key(past[cell][-1].tested) if cell in past else None
        if last is not None and last not in version_keys(runs):
            old = [run for run in past[cell] if version_key(run.tested) == last]
            suspects[cell] = [
                name for name in _figures(runs) if _looks_worse(name, _values(old, name), _values(runs, name))
            ]
    return {cell: figures for cell, figures in suspects.items() if figures}


def _by_cell(results: Iterable[NightlyResult]) -> dict[str, list[CellRun]]:
    """Groups the conclusive runs that have metrics by test matrix cell.

    A cluster that crashed or stalled is slow for that reason, which is already reported as a failure."""
    runs: dict[str, list[CellRun]] = {}
    for result in results:
        for run in result.conclusive:
            symptoms = (observed.failure for observed in run.failures)
            if run.figures and not any(symptom.rule == CRASH or is_simulated_stall(symptom) for symptom in symptoms):
                runs.setdefault(run.cell, []).append(run)
    return runs


def confirmed_regressions(current: NightlyResult, earlier: Sequence[NightlyResult]) -> list[Regression]:
    """Returns the suspected regressions that the paired runs confirm."""
    compared = [
        (cell, figure, pairs)
        for cell, figures in suspected_regressions(current, earlier).items()
        for figure in figures
        if (pairs := _pairs(current, cell, figure))
    ]
    return [
        _regression(cell, figure, pairs)
        for cell, figure, pairs in compared
        if is_slower(
            [(old.figures[figure], new.figures[figure]) for old, new in pairs],
            more_is_better=figure == THROUGHPUT,
            risk=RISK / len(compared),
        )
    ]


def _pairs(current: NightlyResult, cell: str, figure: str) -> list[tuple[CellRun, CellRun]]:
    """Returns (old, new) runs that have the same seed."""
    new = version_keys(run for run in current.runs if run.cell == cell)
    runs = [run for run in current.pairs if run.cell == cell and figure in run.figures]
    by_seed = {run.seed: run for run in runs if version_key(run.tested) not in new}
    return [(by_seed[run.seed], run) for run in runs if version_key(run.tested) in new and run.seed in by_seed]


def _regression(cell: str, figure: str, pairs: Sequence[tuple[CellRun, CellRun]]) -> Regression:
    old, new = zip(*pairs, strict=True)
    return Regression(
        cell=cell,
        figure=figure,
        old=median(_values(old, figure)),
        new=median(_values(new, figure)),
        pairs=len(pairs),
        before=old[0].tested,
        since=new[0].tested,
    )


def _figures(runs: Iterable[CellRun]) -> list[str]:
    """More messages or syncs need not make a system slower, so costs only appear in the trends."""
    return [*dict.fromkeys(name for run in runs for name in run.figures if name not in COSTS)]


def _values(runs: Iterable[CellRun], name: str) -> list[float]:
    return [run.figures[name] for run in runs if name in run.figures]


def _looks_worse(name: str, old: Sequence[float], new: Sequence[float]) -> bool:
    if min(len(old), len(new)) < MIN_SAMPLES:
        return False
    ratio = (median(new), median(old)) if name != THROUGHPUT else (median(old), median(new))
    return ratio[0] >= MIN_RATIO * ratio[1] > 0
