"""Repeating a simulated run whose system is in the user's own file."""

import shlex
from pathlib import Path

import pytest

from raftstorm.harness.shrink.pinpoint.measurement import load_failed_run
from raftstorm.results.model.run_data import load_run
from raftstorm.results.storage.store import RunFolder
from tests.command import command

pytestmark = pytest.mark.usefixtures("in_tmp_path")
SYSTEM = "from raftstorm.harness.systems.raft.system import RaftSystem\n\n\nclass Mine(RaftSystem):\n    pass\n"
RUN = ("run", "--cluster", "sim", "--nodes", "3", "--seed", "1", "--bug", "short-majority", "--name", "it")


@pytest.mark.heavy
def test_a_system_in_a_file_must_be_named_again(capsys):
    Path("mine.py").write_text(SYSTEM)
    assert command(*RUN, "--system", "mine.py") == 1
    stored = RunFolder(Path("results/runs/it"))
    assert load_failed_run(stored, {"system": "mine.py"}).plan.experiment.system == "mine.py"
    # This process has imported mine.py by now.
    stored.path.joinpath("run.json").write_text(stored.path.joinpath("run.json").read_text().replace("mine.py", "x.py"))
    for verb in ("shrink", "pinpoint", "check"):
        capsys.readouterr()
        assert command(verb, "it") == 3
        assert "--system x.py" in capsys.readouterr().err


def test_an_unchecked_report_prints_a_command_that_finds_the_run():
    assert command(*RUN, "--results", "other place") == 1
    Path("other place/it/verdict.json").unlink()
    (note,) = (note for note in load_run(Path("other place/it")).missing if "verdict.json" in note)
    assert command(*shlex.split(note.split("`")[1])[1:]) == 1
