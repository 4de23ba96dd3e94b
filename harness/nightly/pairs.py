"""Where a cell looks slower than with the version before, that one and tonight's run in turn, with the same seeds.

Figures of different nights differ too much to be compared (results/night/slower.py, which decides by these pairs). A
version whose sources are not to be had makes no pairs, and nothing is said of it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.harness.exploring.book import Lines
from raftstorm.harness.nightly.cells import least_s
from raftstorm.harness.nightly.crews import Crews
from raftstorm.harness.nightly.old_sources import old_sources
from raftstorm.harness.nightly.plan import Run
from raftstorm.harness.nightly.shift import result
from raftstorm.harness.node.bundle import shipped_source
from raftstorm.results.night.journal import PAIRS, Night, read_earlier, read_night
from raftstorm.results.night.record import Ended, Tested
from raftstorm.results.night.slower import suspicions
from raftstorm.results.night.versions import version

MOST: Final = 8
"""Pairs for each cell: five would be enough for a clear case."""
SOURCES: Final = "sources"


@dataclass(frozen=True)
class Doubt:
    """A cell that looks slower. `sources`: those of the version before."""

    runs: Sequence[Run]
    sources: Path
    old: Tested
    new: Tested


def make_pairs(
    folder: Path,
    earlier: Sequence[Path],
    runs: Sequence[Run],
    left_s: Callable[[], float],
    stopping: Callable[[], bool],
    told: Callable[[str], object],
    crews: Crews,
) -> None:
    """`folder`: the night's. `runs`: all that were planned. As many pairs as there is time for; what an earlier session
    has made is not made again."""
    pairs = Lines(folder / PAIRS)
    pairs.mend()
    doubts = [*_doubts(read_night(folder), read_earlier(earlier), runs, folder)]
    done = {(one.cell, one.seed, version(one.tested)) for one in pairs.read(Ended)}
    for doubt in doubts:
        told(f"{doubt.runs[0].cell} looks slower than before: comparing both versions in turn")
        with crews.simulating(frozenset()) if doubt.runs[0].is_simulated else crews.real(False) as crew:
            for run, tested in _in_turn(doubt):
                if stopping() or left_s() < least_s(run.experiment):
                    return
                if (run.cell, run.seed, version(tested)) in done:
                    continue
                ended = result(run, crew.begin(run), crew)
                pairs.add(msgspec.structs.replace(ended, tested=tested, run=None))


def _doubts(tonight: Night, earlier: Sequence[Night], runs: Sequence[Run], folder: Path) -> Iterator[Doubt]:
    for cell in suspicions(tonight, earlier):
        own = [run for run in runs if run.cell == cell and not run.canary]
        old = next(run.tested for night in reversed(earlier) for run in reversed(night.judged) if run.cell == cell)
        new = next(run.tested for run in tonight.judged if run.cell == cell)
        if not own or own[0].experiment.system != "raft" or old.commit is None or old.clean is False:
            continue
        source = own[0].experiment.node_source
        (folder / SOURCES).mkdir(exist_ok=True)
        place = folder / SOURCES / old.commit
        sources = old_sources(shipped_source() if source is None else Path(source), old.commit, place)
        if sources is not None:
            yield Doubt(own[:MOST], sources, old, new)


def _in_turn(doubt: Doubt) -> Iterator[tuple[Run, Tested]]:
    """Each pair in the other order than the one before: the second run finds a warmer machine."""
    for number, run in enumerate(doubt.runs):
        experiment = run.experiment
        old = msgspec.structs.replace(experiment, name=f"{experiment.name}-old", node_source=str(doubt.sources))
        new = msgspec.structs.replace(experiment, name=f"{experiment.name}-new")
        both = [(replace(run, experiment=old), doubt.old), (replace(run, experiment=new), doubt.new)]
        yield from both if number % 2 == 0 else reversed(both)
