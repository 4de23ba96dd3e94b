"""Whether something has become slower. Between nights, times differ so much that comparing them alone finds something
almost every night. So a comparison with earlier nights only raises a suspicion; what decides is pairs: the old and the
new version in turn, the same seeds, the same night.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import log
from statistics import median
from typing import Final

import msgspec

from raftstorm.results.figures import THROUGHPUT
from raftstorm.results.nightly.journal_entry import JournalEntry, Revision
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.versions import version_key, version_keys

WORSE: Final = 1.25
"""The least ratio that is worth telling."""
RISK: Final = 0.05
"""Of a false alarm in a night, however many figures were compared."""
FEWEST: Final = 5
"""Pairs: fewer cannot exclude chance."""


class Regression(msgspec.Struct, frozen=True):
    cell: str
    figure: str
    """As record.py names it; of throughput, less is worse."""
    old: float
    """Medians."""
    new: float
    pairs: int
    before: Revision
    since: Revision


def is_slower(pairs: Iterable[tuple[float, float]], *, more_is_better: bool = False, risk: float = RISK) -> bool:
    """Whether the second of each pair is worse: by a quarter in the median, and more than chance would have it
    (Wilcoxon's signed-rank test of the ratios, one-sided)."""
    ratios = [old / new if more_is_better else new / old for old, new in pairs if old > 0 and new > 0]
    if len(ratios) < FEWEST or median(ratios) < WORSE:
        return False
    from scipy.stats import wilcoxon  # half a second, and most nights do not need it

    differences = [log(ratio) for ratio in ratios if ratio != 1]
    return float(wilcoxon(differences, alternative="greater").pvalue) < risk


def suspected_regressions(tonight: NightlyResult, earlier: Sequence[NightlyResult]) -> dict[str, list[str]]:
    """By cell: the figures that look worse than with the version that was tested there last. They are worth making
    pairs for, and no more."""
    now, past = _by_cell([tonight]), _by_cell(earlier)
    found = {}
    for cell, runs in now.items():
        last = version_key(past[cell][-1].tested) if cell in past else None
        if last is not None and last not in version_keys(runs):
            old = [run for run in past[cell] if version_key(run.tested) == last]
            found[cell] = [
                name for name in _figures(runs) if _looks_worse(name, _values(old, name), _values(runs, name))
            ]
    return {cell: figures for cell, figures in found.items() if figures}


def _by_cell(nights: Iterable[NightlyResult]) -> dict[str, list[JournalEntry]]:
    """Those that say anything about times."""
    runs: dict[str, list[JournalEntry]] = {}
    for night in nights:
        for run in night.judged:
            if run.figures:
                runs.setdefault(run.cell, []).append(run)
    return runs


def confirmed_regressions(tonight: NightlyResult, earlier: Sequence[NightlyResult]) -> list[Regression]:
    """What the pairs of a night confirm of its suspicions."""
    compared = [
        (cell, figure, pairs)
        for cell, figures in suspected_regressions(tonight, earlier).items()
        for figure in figures
        if (pairs := _pairs(tonight, cell, figure))
    ]
    return [
        _told(cell, figure, pairs)
        for cell, figure, pairs in compared
        if is_slower(
            [(old.figures[figure], new.figures[figure]) for old, new in pairs],
            more_is_better=figure == THROUGHPUT,
            risk=RISK / len(compared),
        )
    ]


def _pairs(tonight: NightlyResult, cell: str, figure: str) -> list[tuple[JournalEntry, JournalEntry]]:
    """The old version and tonight's, with the same seed."""
    new = version_keys(run for run in tonight.runs if run.cell == cell)
    runs = [run for run in tonight.pairs if run.cell == cell and figure in run.figures]
    by_seed = {run.seed: run for run in runs if version_key(run.tested) not in new}
    return [(by_seed[run.seed], run) for run in runs if version_key(run.tested) in new and run.seed in by_seed]


def _told(cell: str, figure: str, pairs: Sequence[tuple[JournalEntry, JournalEntry]]) -> Regression:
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


def _figures(runs: Iterable[JournalEntry]) -> list[str]:
    return [*dict.fromkeys(name for run in runs for name in run.figures)]


def _values(runs: Iterable[JournalEntry], name: str) -> list[float]:
    return [run.figures[name] for run in runs if name in run.figures]


def _looks_worse(name: str, old: Sequence[float], new: Sequence[float]) -> bool:
    if min(len(old), len(new)) < FEWEST:
        return False
    ratio = (median(new), median(old)) if name != THROUGHPUT else (median(old), median(new))
    return ratio[0] >= WORSE * ratio[1] > 0
