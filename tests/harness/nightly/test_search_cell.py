"""A night lists what its search lists, replays the schedules first the next time, and says what a pattern covered."""

import json
import re
import shutil
from pathlib import Path

import pytest

from raftstorm.harness.nightly import session
from raftstorm.harness.search.real import reduction
from raftstorm.harness.shrink.real import candidate
from tests.command import command
from tests.harness.search.real import fake_sets
from tests.harness.serve.serving import served

pytestmark = pytest.mark.virtual_time
OPTIONS = """
system = "system.py"
cluster = "local"
nodes = 1
rate = 100
keys = 1
concurrency = "2"
call-timeout = 10
param = ["bug=true"]
"""
SEARCH = f'{OPTIONS}nemesis = ["compact"]\ntime-limit = 3\n'


def found():
    return json.loads(Path("results/nights/latest/night.json").read_text())["found"]


def losses_in_serve():
    """Any run of a night may also show the loss as "not linearizable", which then has a row of its own."""
    with served(Path("results/runs").resolve()) as server:
        titles = re.findall(r'<td class="name"><a [^>]*>([^<]*)', server.get("/failures/").text)
    return [title for title in titles if not title.startswith("not linearizable")]


def write_night_that_loses_without_faults(monkeypatch, heading):
    monkeypatch.setattr(session, "find_short_schedule", lambda *_: "no time")
    source = Path(fake_sets.__file__).read_text()
    Path("system.py").write_text(source.replace(".append(element)", ".extend([element] * (element % 5 > 0))"))
    cell = f'[[cell]]\nname = "calm"\nworkload = "set"\nnemesis = "none"\ntime-limit = 1\nruns = 1\n{OPTIONS}'
    Path("night.toml").write_text(f"{heading}\n{cell}")


def test_a_reduced_bug_has_the_title_and_trigger_of_the_search_and_is_known_to_the_next(monkeypatch, capsys):
    monkeypatch.setattr(reduction, "WRONG_DATA_ATTEMPT_S", 1.0)
    monkeypatch.setattr(candidate, "GAP_S", 0.4)
    shutil.copy(fake_sets.__file__, "system.py")
    Path("search.toml").write_text(SEARCH)
    options = ["--keep-going", "--runs=1", "--minutes=10", "--name=done", "--seed=1", "--json"]
    assert command("explore", "search.toml", *options) == 1
    output = capsys.readouterr().out.splitlines()[-1]
    # The first is the reduced one. Chance decides whether another symptom of the loss has an entry of its own.
    bug, *others = json.loads(output)["bugs"]
    known = []

    def copy_stored_search(space, store, explorer, *_, **__):
        """The night must list the very bugs that the search above has listed."""
        assert explorer.keep_going
        known.append([each.schedule.recipe for each in store.reductions.read()])
        if not known[-1]:
            shutil.copytree("results/explore/done", store.folder, dirs_exist_ok=True, symlinks=True)
        return json.loads(output)["tested"]

    monkeypatch.setattr("raftstorm.harness.search.real.run_search.run_search", copy_stored_search)
    shrunk = []
    monkeypatch.setattr(session, "find_short_schedule", lambda _, group, *__: shrunk.append(group.title) or "no time")
    Path("night.toml").write_text(f'[[cell]]\nname = "search"\nexplore = "1m"\n{SEARCH}')
    assert command("nightly", "night.toml", "--seed=1") == 1  # orders nights of the same second
    (failure, *_), summary = found(), capsys.readouterr().out
    assert ". 1 run: 1 invalid." in summary, "the search's own runs count, and not those that the night keeps"
    assert sorted(each["failure"]["id"] for each in found()) == sorted(each["id"] for each in (bug, *others))
    assert (failure["failure"]["id"], failure["trigger"]) == (bug["id"], bug["trigger"])
    assert (failure["seen"], failure["of"], failure["patterns"]) == (1, 1, bug["patterns"])
    assert f"FOUND  {bug['title']}, search" in summary
    for text in (summary, *(Path("results/nights/latest", name).read_text() for name in ("summary.md", "index.html"))):
        assert "Failure 1 is " in text.partition("Search of search")[2]
    assert "fails in 2 of 2 runs" in failure["story"]
    assert "\nWrong data after a " in summary
    issues = [path.read_text() for path in Path("results/nights/latest/issues/open").iterdir()]
    assert any("## Steps" in issue and "raftstorm run reproducer.toml" in issue for issue in issues)
    assert Path("results/nights/latest", failure["artifact"], "schedule.toml").exists()

    assert command("nightly", "night.toml", "--seed=2") == 1
    assert (bug["id"], "KNOWN") in [(each["failure"]["id"], each["word"]) for each in found()]
    assert (known[0], bug["trigger"] in known[1], bug["title"] in shrunk) == ([], True, False)

    assert losses_in_serve() == [bug["title"]]
    write_night_that_loses_without_faults(monkeypatch, "")
    assert command("nightly", "night.toml", "--seed=3") == 1
    assert len(losses_in_serve()) == 2, "the same symptom without any fault is another bug"


@pytest.mark.parametrize(("pattern", "code"), [("set: lost", 0), ("set: lost after a fault", 1)])
def test_a_loss_without_faults_gets_a_warning_or_fails_the_night(monkeypatch, capsys, pattern, code):
    write_night_that_loses_without_faults(monkeypatch, f'expected = ["{pattern}"]')
    assert command("nightly", "night.toml", "--seed=1") == code
    summary = capsys.readouterr().out
    assert (" after no fault (runs/calm-0-" in summary) == (code == 0)
    assert ("also hides a failure without any fault" in summary) == (code == 0)
    assert ('to expect it: "set: lost' in summary) == (code == 1)
