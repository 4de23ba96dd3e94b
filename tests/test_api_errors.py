"""The functions of `import raftstorm` raise only the exceptions that their documentation names."""

from pathlib import Path

import pytest

import raftstorm
from raftstorm.errors import RaftstormError
from raftstorm.harness.run.record import RunRecord

SMALL = {"cluster": "sim", "time_limit": 1, "nodes": 3}
CALLS = {
    "missing run": lambda: raftstorm.read_run("nope"),
    "no runs": lambda: raftstorm.read_run(),
    "long run name": lambda: raftstorm.read_run("a" * 5000),
    "newer run": lambda: raftstorm.read_run("newer"),
    "malformed run": lambda: raftstorm.read_run("broken").run(),
    "missing history": lambda: raftstorm.read_run("broken").history(),
    "missing file": lambda: raftstorm.check("nope"),
    "long file name": lambda: raftstorm.check("a" * 5000),
    "directory": lambda: raftstorm.check("broken"),
    "invalid name": lambda: raftstorm.run(**SMALL, name="a/b"),
    "results is a file": lambda: raftstorm.run(**SMALL, results="broken/run.json"),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_error_is_a_raftstorm_error(call, in_tmp_path):
    for name, content in (("broken", "{"), ("newer", '{"format": 99}')):
        Path(name).mkdir()
        Path(name, "run.json").write_text(content)
    with pytest.raises(RaftstormError):
        call()


def test_a_missing_file_can_still_be_caught_as_such(tmp_path):
    with pytest.raises(FileNotFoundError, match="nope"):
        raftstorm.check(tmp_path / "nope")


def test_several_runs_are_all_executed_and_the_worst_is_returned(tmp_path, monkeypatch):
    verdicts, folders = iter(["valid", "unknown", "invalid", "valid"]), {}

    def execute(plan, folder, *_, **options):
        folders[plan.experiment.seed] = folder
        return RunRecord({"verdict": next(verdicts), "run": str(folder.path)})

    monkeypatch.setattr("raftstorm.harness.run.execute.execute_run", execute)
    worst = raftstorm.run(cluster="sim", seed=5, runs=4, results=str(tmp_path))
    assert (list(folders), worst) == ([5, 6, 7, 8], folders[7])
