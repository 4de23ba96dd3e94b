"""Each entry of a search has a reproducer that says "Gone" once its own bug is fixed, and never before."""

import json
import shlex
import tomllib
from itertools import combinations, product
from pathlib import Path

import pytest

from raftstorm.harness.shrink.replay.attempts import journal_of
from raftstorm.results.storage.store import RunFolder
from tests.command import command_output
from tests.harness.search.real import planted_bugs
from tests.sampling import slow_after

pytestmark = [pytest.mark.virtual_time, pytest.mark.heavy]
OPTIONS = ("--system", planted_bugs.__file__, "--cluster=local", "--nodes=1", "--rate=20", "--json")
PLANTED = ["+".join(bugs) for count in (1, 2) for bugs in combinations(planted_bugs.SYMPTOMS, count)]


def search(bugs, *arguments):
    return json.loads(command_output("explore", *OPTIONS, f"--param=bugs={bugs}", *arguments)[1])["bugs"]


def is_gone(entry, bugs, *arguments):
    code, out, error = command_output(*shlex.split(entry["command"])[1:], f"--param=bugs={bugs}", *arguments)
    assert code != 3, error
    print(out)
    return "\nGone: " in out


@pytest.mark.parametrize("case", slow_after(1, [" ".join(each) for each in product(PLANTED, ("first", "all"))]))
def test_only_the_fix_of_its_own_bug_passes_a_reproducer(case):
    bugs, extent = case.split()
    entries = search(bugs, "--minutes=2", f"--seed={PLANTED.index(bugs)}", *["--keep-going"] * (extent == "all"))
    assert entries
    for entry in entries:
        assert entry["experiment"]
        [own] = (bug for bug in bugs.split("+") if entry["id"].startswith(planted_bugs.SYMPTOMS[bug]))
        assert not is_gone(entry, bugs, "--runs=1" if entry["rate"] else "--runs=3")  # as the summary asks
        assert not is_gone(entry, f"{own}+another fix")
        is_vague = entry["id"].endswith("not-linearizable")  # any wrong data may be the same bug
        assert is_gone(entry, "fixed" if is_vague else bugs.replace(own, "fixed"))


def test_a_fix_that_a_reproducer_has_confirmed_is_confirmed_for_a_replay_and_a_search():
    bug = PLANTED[0]
    [entry, *_] = search(bug, "--minutes=3", "--keep-going", "--seed=0", "--workload=set", "--nemesis=kill")
    assert is_gone(entry, "fixed")
    journal = tomllib.loads(Path(entry["experiment"]).read_text())["reproduces"]["journal"]
    found_in = next(run for run in Path("results/explore").glob("*/runs/t*") if journal_of(RunFolder(run)) == journal)
    replay = ("replay", str(found_in), "--system", planted_bugs.__file__, "--param=bugs=fixed", "--runs=1")
    out = command_output(*replay)[1]
    assert "An earlier command has confirmed that" in out, out
    again = command_output(
        "explore", *OPTIONS[:-1], "--param=bugs=fixed", "--minutes=1", "--workload=set", "--nemesis=kill"
    )[1]
    assert "gone: its reproducer failed in" in " ".join(again.split()), again


@pytest.mark.slow
def test_the_shrink_command_of_each_entry_keeps_that_entry():
    entries = search("unsynced+garbled", "--keep-going", "--minutes=1", "--nemesis=kill,compact")
    assert len({entry["id"].partition(":")[0] for entry in entries}) == 2
    for entry in entries:
        shrunk = json.loads(command_output(*shlex.split(entry["shrink_command"])[1:], "--json")[1])
        assert {each["id"].partition(":")[0] for each in shrunk["failures"]} == {entry["id"].partition(":")[0]}
