"""Runs the default search on a seeded sample of mutants, and prints the mutation score.

    python -m benchmarks.mutation JOURNAL [--seed 1] [--size 100] [--runs 20] [--labels FILE] [--aimed]

Each result is appended to JOURNAL, so the same command resumes an interrupted benchmark. A mutant first gets one short
run without faults, and then up to `--runs` runs of `raftstorm explore`. Mutants use different seeds, all within the
first 500. FILE classifies the survivors, like survivors.toml; those without a label count as misses. Resuming with more
runs extends the search of the survivors, except those labelled as harmless. `--aimed` takes each mutant as a pull
request, and aims its runs at the changed line.
"""

from __future__ import annotations

import argparse
import sys
import tomllib
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from benchmarks.mutation.mutants import draw_sample, find_mutants
from benchmarks.mutation.search import MutantResult, search_mutant
from raftstorm.harness.batch.journal import Journal
from raftstorm.harness.plugins.node.bundle import shipped_source
from raftstorm.results.storage.journal_lines import LineFormat

SEEDS: Final = 500
SEED_STRIDE: Final = 20
DETECTED: Final = ("found without faults", "found with faults", "hang")
HARMLESS: Final = ("equivalent", "performance-only")


def classify(result: MutantResult, labels: Mapping[str, Mapping[str, str]]) -> str:
    if result.status == "survived":
        return labels.get(result.mutant.name, {}).get("label", "unlabelled")
    if result.status == "hang":
        return "hang"
    return "found with faults" if result.runs else "found without faults"


def summarize(results: Sequence[MutantResult], labels: Mapping[str, Mapping[str, str]]) -> str:
    counts = Counter(classify(result, labels) for result in results)
    detected = sum(result.status != "survived" for result in results)
    relevant = len(results) - sum(counts[label] for label in HARMLESS)
    trivial = sum(result.runs == 0 for result in results)
    return "\n".join(
        [
            *(f"{count:4} {name}" for name, count in sorted(counts.items())),
            f"Detected {detected} of {relevant} behaviour-changing mutants, "
            f"and {detected - trivial} of the {relevant - trivial} that pass a run without faults.",
            f"{sum(result.runs for result in results if result.status != 'survived')} search runs to detect them",
            f"{sum(result.cpu_s for result in results) / 60:.1f} CPU minutes",
        ]
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("journal", type=Path)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--size", type=int, default=100)
    parser.add_argument("--runs", type=int, default=20)
    parser.add_argument("--labels", type=Path)
    parser.add_argument("--aimed", action="store_true")
    options = parser.parse_args()
    labels = {} if options.labels is None else tomllib.loads(options.labels.read_text())
    root = shipped_source()
    sample = draw_sample(root, options.seed, options.size)
    print(f"{len(sample)} of {len(find_mutants(root))} mutants", flush=True)
    with Journal(options.journal, LineFormat[MutantResult](MutantResult)) as journal:
        results = {result.mutant: result for result in journal.read()}
        for number, mutant in enumerate(sample):
            earlier = results.get(mutant)
            if earlier is None or (
                classify(earlier, labels) not in (*HARMLESS, *DETECTED) and earlier.runs < options.runs
            ):
                seeds = [1 + (number * SEED_STRIDE + run) % SEEDS for run in range(options.runs)]
                results[mutant] = search_mutant(root, mutant, seeds, earlier, is_aimed=options.aimed)
                journal.append(results[mutant])
            result = results[mutant]
            print(f"{number + 1:4} {result.status:8} run {result.runs:2}  {mutant.name}  {result.rule}", flush=True)
    print(summarize([results[mutant] for mutant in sample], labels))
    return 0


if __name__ == "__main__":
    sys.exit(main())
