"""Where a cell looks slower than with the version before, that one and tonight's run in turn, with the same seeds.

Figures of different nights differ too much to be compared (results/nightly/regressions.py, which decides by these
pairs). A version whose sources are not to be had makes no pairs, and nothing is said of it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.harness import plugins
from raftstorm.harness.exploring.search_store import Lines
from raftstorm.harness.nightly.git_checkout import export_commit
from raftstorm.harness.nightly.matrix import min_duration_s
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.runners import Crews
from raftstorm.harness.nightly.scheduler import result
from raftstorm.harness.system import traits
from raftstorm.results.nightly.journal_entry import JournalEntry, Revision
from raftstorm.results.nightly.reader import PAIRS, NightlyResult, read_result, read_results
from raftstorm.results.nightly.regressions import suspected_regressions
from raftstorm.results.nightly.versions import version_key

MOST: Final = 8
"""Pairs for each cell: five would be enough for a clear case."""
SOURCES: Final = "sources"


@dataclass(frozen=True)
class Doubt:
    """A cell that looks slower. `sources`: those of the version before."""

    runs: Sequence[PlannedRun]
    sources: Path
    old: Revision
    new: Revision


def run_pairs(
    folder: Path,
    earlier: Sequence[Path],
    runs: Sequence[PlannedRun],
    left_s: Callable[[], float],
    stopping: Callable[[], bool],
    told: Callable[[str], object],
    crews: Crews,
) -> None:
    """`folder`: the night's. `runs`: all that were planned. As many pairs as there is time for; what an earlier session
    has made is not made again."""
    pairs = Lines(folder / PAIRS)
    pairs.mend()
    doubts = [*_doubts(read_result(folder), read_results(earlier), runs, folder)]
    done = {(one.cell, one.seed, version_key(one.tested)) for one in pairs.read(JournalEntry)}
    for doubt in doubts:
        told(f"{doubt.runs[0].cell} looks slower than before: comparing both versions in turn")
        with crews.simulating(frozenset()) if doubt.runs[0].is_simulated else crews.real(False) as crew:
            for run, tested in _in_turn(doubt):
                if stopping() or left_s() < min_duration_s(run.experiment):
                    return
                if (run.cell, run.seed, version_key(tested)) in done:
                    continue
                ended = result(run, crew.begin(run), crew)
                pairs.add(msgspec.structs.replace(ended, tested=tested, run=None))


def _doubts(
    tonight: NightlyResult, earlier: Sequence[NightlyResult], runs: Sequence[PlannedRun], folder: Path
) -> Iterator[Doubt]:
    for cell in suspected_regressions(tonight, earlier):
        own = [run for run in runs if run.cell == cell and not run.canary]
        old = next(run.tested for night in reversed(earlier) for run in reversed(night.judged) if run.cell == cell)
        new = next(run.tested for run in tonight.judged if run.cell == cell)
        if not own or old.commit is None or old.clean is False:
            continue
        experiment = own[0].experiment
        source = experiment.node_source or traits(plugins.load("system", experiment.system)).source_directory
        if source is None:
            continue
        (folder / SOURCES).mkdir(exist_ok=True)
        place = folder / SOURCES / old.commit
        sources = export_commit(Path(source), old.commit, place)
        if sources is not None:
            yield Doubt(own[:MOST], sources, old, new)


def _in_turn(doubt: Doubt) -> Iterator[tuple[PlannedRun, Revision]]:
    """Each pair in the other order than the one before: the second run finds a warmer machine."""
    for number, run in enumerate(doubt.runs):
        experiment = run.experiment
        old = msgspec.structs.replace(experiment, name=f"{experiment.name}-old", node_source=str(doubt.sources))
        new = msgspec.structs.replace(experiment, name=f"{experiment.name}-new")
        both = [(replace(run, experiment=old), doubt.old), (replace(run, experiment=new), doubt.new)]
        yield from both if number % 2 == 0 else reversed(both)
