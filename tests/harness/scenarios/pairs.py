"""Gives the textbook server seeded pairs of mistakes, and checks that neither hides the other.

    python -m tests.harness.scenarios.pairs COUNT [--first 0]

The failures that the scenarios list for a mistake alone are its ground truth.
"""

import argparse
import contextlib
import json
import tempfile
from collections import Counter
from functools import cache
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest

from tests.command import command_output
from tests.harness.scenarios import varied_textbook
from tests.harness.scenarios.matrix import CLAIMS
from tests.harness.scenarios.virtual_textbook import use_textbook_backend
from tests.virtual_time import use_virtual_time

NEVER_HARMFUL = {"commit-past-match", "commit-without-bound", "keep-match", "count-old-acks"}
"""On three nodes of this server."""
MISTAKES = sorted({each for mistakes in CLAIMS.values() for each in mistakes} - NEVER_HARMFUL)
VARIATIONS = "variations=heartbeat-reads+eager"


class Listing(NamedTuple):
    summaries: list[str]
    """The failure of each summary."""
    violated: list[str]
    """The failure of each violated scenario."""


def _failures(run):
    return json.loads(Path(run, "verdict.json").read_text()).get("failures", [])


@cache
def listing(mistakes, scenarios="all"):
    options = f"--system={varied_textbook.__file__}", "--cluster=local", "--nodes=3", f"--scenario={scenarios}"
    settings = f"--param=mistake={mistakes}", f"--param={VARIATIONS}", "--seed=1", "--runs=1"
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        _, out, summary = command_output("run", *options, *settings, "--json")
        runs = [line.split()[-1] for line in summary.splitlines() if line.startswith("✗ INVALID")]
        listed = [_failures(run) for run in runs]
    violated = [each["text"] for each in json.loads(out)["scenarios"] if each["outcome"] == "violated"]
    # A later summary also mentions the violation that its scenario went past.
    new = [next((x for x in own if x["id"] not in _ids(listed[:at])), own[0])["id"] for at, own in enumerate(listed)]
    new += [each for each in _ids(listed) if each not in new]
    return Listing(new, [text.split('"')[1] if text.startswith('"') else "history" for text in violated])


def _ids(runs):
    return [*dict.fromkeys(each["id"] for failures in runs for each in failures)]


def night(mistakes, expected, scenarios="all"):
    """Returns the exit code."""
    patterns = [each.replace(":", ": ").replace("-", " ") if ":" in each else each for each in expected]
    cell = f'name = "raft"\nsystem = "{varied_textbook.__file__}"\ncluster = "local"\nnodes = 3\nruns = 1\n'
    cell += f"scenario = {scenarios.split(',')}\nparam = {[f'mistake={mistakes}', VARIATIONS]}\n"
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        Path("night.toml").write_text(f'budget = "60m"\nexpected = {patterns}\n[[cell]]\n{cell}')
        return command_output("nightly", "night.toml")[0]


def judge(first, second, scenarios="all"):
    one, other = ({*listing(each, scenarios).summaries} for each in (first, second))
    both = listing(f"{first}+{second}", scenarios)
    return {
        "can be told apart": bool(one - other and other - one),
        "lists each": all(own & {*both.summaries} for own in (one - other or one, other - one or other)),
        "lists none twice": len(both.summaries) == len({*both.summaries}),
        "a night reports the second": night(f"{first}+{second}", sorted(one), scenarios) == 1,
        "a night with only the first passes": night(first, sorted(one), scenarios) == 0,
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("count", type=int)
    parser.add_argument("--first", type=int, default=0)
    given, patches, totals = parser.parse_args(), pytest.MonkeyPatch(), Counter()
    use_virtual_time(patches)
    use_textbook_backend(patches)
    for seed in range(given.first, given.first + given.count):
        first, second = Random(seed).sample(MISTAKES, 2)
        result = judge(first, second)
        totals.update(name for name, holds in result.items() if holds)
        print(f"{first} and {second}: {', '.join(f'NOT {name}' for name in result if not result[name]) or 'right'}")
        for mistakes in (first, second, f"{first}+{second}"):
            print(
                f"  {mistakes}: {listing(mistakes, 'all').summaries}, {Counter(listing(mistakes, 'all').violated)}",
                flush=True,
            )
    print(f"of {given.count} pairs: {dict(totals)}")


if __name__ == "__main__":
    main()
