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
from tests.harness.scenarios import lease_raft, lease_textbook, member_raft, member_textbook
from tests.harness.scenarios.matrix import CLAIMS, REQUIRED, options
from tests.harness.scenarios.virtual_textbook import use_textbook_backend, with_failing_disks
from tests.virtual_time import use_virtual_time

NEVER_HARMFUL = {"commit-past-match", "commit-without-bound", "keep-match", "count-old-acks"}
"""On three nodes of this server."""
MISTAKES = sorted({each for mistakes in CLAIMS.values() for each in mistakes} - NEVER_HARMFUL)


class Listing(NamedTuple):
    summaries: list[str]
    """The failure of each summary."""
    violated: list[str]
    """The failure of each violated scenario."""
    suspected: list[str]
    """The rules that a node seems to have broken."""


def draw_pair(seed):
    """No variation of the server has both a lease and changes of members, so such a pair is drawn again."""
    rng = Random(seed)
    while True:
        pair = rng.sample(MISTAKES, 2)
        if not {"clocks", "on-append"} <= {*variations_for(pair)}:
            return pair


def variations_for(pair):
    """Returns the variations of a server on which both mistakes can be made, and their scenarios can be played."""
    variations = ["heartbeat-reads", "eager"]
    for mistake in pair:
        scenario = next(name for name, claimed in CLAIMS.items() if mistake in claimed)
        variations += REQUIRED.get(mistake, [])
        variations += REQUIRED.get(scenario, [])
        if mistake in lease_raft.MISTAKES:
            variations.append("clocks")
        if mistake in member_raft.MISTAKES:
            variations.append("on-append")
    return tuple(dict.fromkeys(variations))


@contextlib.contextmanager
def prepared_backend(variations):
    """Enters an empty directory, and gives the backend the capabilities that the variations need."""
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        stack.enter_context(contextlib.chdir(folder))
        if "disks" in variations:
            stack.enter_context(with_failing_disks())
        if "on-append" in variations:
            stack.enter_context(member_textbook.with_member_changes())
        if "clocks" in variations:
            stack.enter_context(lease_textbook.with_clocks(drift="drift" in variations))
        yield


def _failures(run):
    return json.loads(Path(run, "verdict.json").read_text()).get("failures", [])


@cache
def listing(mistakes, variations, scenarios="all"):
    arguments = *options(3, variations, [], mistakes), f"--scenario={scenarios}", "--seed=1", "--runs=1"
    with prepared_backend(variations):
        _, out, summary = command_output("run", *arguments, "--json")
        runs = [line.split()[-1] for line in summary.splitlines() if line.startswith("✗ INVALID")]
        listed = [_failures(run) for run in runs]
    plays = json.loads(out)["scenarios"]
    violated = [each["text"] for each in plays if each["outcome"] == "violated"]
    suspected = sorted({each["suspected"] for each in plays if each["outcome"] == "suspected"})
    # A later summary also mentions the violation that its scenario went past.
    new = [next((x for x in own if x["id"] not in _ids(listed[:at])), own[0])["id"] for at, own in enumerate(listed)]
    new += [each for each in _ids(listed) if each not in new]
    names = [text.split('"')[1] if text.startswith('"') else "history" for text in violated]
    return Listing(new, names, suspected)


def _ids(runs):
    return [*dict.fromkeys(each["id"] for failures in runs for each in failures)]


def night(mistakes, variations, known, scenarios="all"):
    """Returns the exit code of a night that expects the failures of a listing, and withdraws what it has suspected."""
    expected = sorted(set(known.summaries))
    patterns = [each.replace(":", ": ").replace("-", " ") if ":" in each else each for each in expected]
    cell = {"name": "raft", "runs": 1, "scenario": scenarios.split(","), "not-promised": [*known.suspected]}
    for argument in options(3, variations, [], mistakes):
        name, value = argument.removeprefix("--").split("=", 1)
        if name in ("param", "not-promised"):
            cell.setdefault(name, []).append(value)
        else:
            cell[name] = int(value) if value.isdigit() else value
    settings = "".join(f"{name} = {json.dumps(value)}\n" for name, value in cell.items())
    with prepared_backend(variations):
        Path("night.toml").write_text(f'budget = "60m"\nexpected = {patterns}\n[[cell]]\n{settings}')
        return command_output("nightly", "night.toml")[0]


def judge(first, second, scenarios="all"):
    variations = variations_for((first, second))
    one, other = ({*listing(each, variations, scenarios).summaries} for each in (first, second))
    known = listing(first, variations, scenarios)
    both = listing(f"{first}+{second}", variations, scenarios)
    return {
        "each shows alone": bool(one and other),
        "can be told apart": bool(one - other and other - one),
        "lists each": all(own & {*both.summaries} for own in (one - other or one, other - one or other)),
        "lists none twice": len(both.summaries) == len({*both.summaries}),
        "a night reports the second": night(f"{first}+{second}", variations, known, scenarios) == 1,
        "a night with only the first passes": night(first, variations, known, scenarios) == 0,
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("count", type=int)
    parser.add_argument("--first", type=int, default=0)
    given, patches, totals = parser.parse_args(), pytest.MonkeyPatch(), Counter()
    use_virtual_time(patches)
    use_textbook_backend(patches)
    for seed in range(given.first, given.first + given.count):
        first, second = draw_pair(seed)
        result = judge(first, second)
        totals.update(name for name, holds in result.items() if holds)
        print(f"{first} and {second}: {', '.join(f'NOT {name}' for name in result if not result[name]) or 'right'}")
        for mistakes in (first, second, f"{first}+{second}"):
            listed = listing(mistakes, variations_for((first, second)), "all")
            print(f"  {mistakes}: {listed.summaries}, {Counter(listed.violated)}", flush=True)
    print(f"of {given.count} pairs: {dict(totals)}")


if __name__ == "__main__":
    main()
