"""Single nights of a team's own server. test_five_nights.py follows one from a regression to its fix."""

from __future__ import annotations

import json
from contextlib import chdir
from pathlib import Path

import pytest

from raftstorm.harness.backends.compose import read_project
from raftstorm.harness.nightly import session
from raftstorm.harness.nightly.config import read_config
from raftstorm.harness.nightly.git_checkout import relocate, temporary_checkout
from raftstorm.harness.nightly.plan import Shard, plan_runs
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.provenance.run_description import identify_system
from raftstorm.results.model.run_data import load_run
from raftstorm.results.nightly.versions import version_key
from tests.command import command
from tests.end_to_end.processes import run
from tests.harness.backends.compose.conftest import compose_installed  # noqa: F401 (a fixture)
from tests.harness.nightly.repository import LATEST
from tests.harness.nightly.small_server import change, create_compose, create_local
from tests.sampling import slow_after

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("in_tmp_path")]


def only_failure():
    [failure] = json.loads((LATEST / "night.json").read_text())["found"]
    return failure


def test_a_failed_build_command_is_a_failure_with_its_log() -> None:
    create_local(build="seq 100; echo no such target >&2; exit 2", runs=3)
    assert command("nightly", "night.toml") == 1
    failure = only_failure()
    assert (failure["failure"]["kind"], failure["of"]) == ("build-fails", 1)
    assert failure["text"].endswith("100 / no such target / exit code 2")
    assert (LATEST / failure["artifact"] / "nodes/build/build.log").read_text().startswith("1\n2\n")
    assert load_run(LATEST / failure["artifact"]).missing[0].startswith("The system did not start. `seq 100;")


def test_a_run_that_dies_of_a_signal_is_reported_with_it() -> None:
    create_local()
    with Path("system.py").open("a") as file:
        file.write("import os\nKv.install = lambda *_, **__: os.kill(os.getpid(), 9)\n")
    code, out, _ = run(Path(), "nightly", "night.toml")
    assert (code, "terminated by signal 9" in out) == (2, True), out


@pytest.mark.slow
@pytest.mark.docker
@pytest.mark.usefixtures("compose_installed")
def test_a_failed_compose_build_is_a_failure_with_its_log(node_image: str) -> None:
    commit = create_compose(node_image)
    Path("Dockerfile").write_text(f"FROM {node_image}\nCOPY missing.py /\n")
    assert run(Path(), "nightly", "night.toml")[0] == 1
    failure = only_failure()
    assert (failure["failure"]["kind"], failure["of"]) == ("build-fails", 1)
    assert (failure["tested"]["commit"], failure["tested"]["clean"]) == (commit, False)
    assert "missing.py" in (LATEST / failure["artifact"] / "nodes/db/build.log").read_text()


def test_a_search_cell_stores_the_run_that_it_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "find_short_schedule", lambda *_: "no time")  # test_five_nights.py covers it
    create_local(explore="5s", nemesis="pause")
    change("Break reads", "# READ", "return -1")
    assert command("nightly", "night.toml") == 1
    failures = json.loads((LATEST / "night.json").read_text())["found"]
    assert len(failures) in (1, 2)  # if the pause begins in time, keys that are first read after it have that trigger
    for failure in failures:
        assert failure["command"].startswith("raftstorm replay ")
        assert (LATEST / failure["artifact"] / "report.html").exists()
    assert "**Not shrunk:** no time" in (LATEST / "summary.md").read_text()


def test_the_version_of_an_executable_is_its_digest_and_what_the_user_states() -> None:
    create_local()
    with Path("system.py").open("a") as file:
        file.write("SYSTEM.system_version = '7.1'\n")

    def version(content: str):
        Path("kv").write_text(content)
        return identify_system(Experiment(system="system.py", server="kv"))

    first, commit = version("one"), change("Change what the executable is not built from")
    assert (version("one").commit, version("one").version) == (commit, "7.1")
    assert version_key(first) == version_key(version("one")) != version_key(version("two"))


@pytest.mark.docker
@pytest.mark.usefixtures("compose_installed")
@pytest.mark.parametrize("folder", slow_after(1, ["server", "."]), ids=["in the same repository", "outside it"])
def test_a_checkout_builds_the_old_source_with_todays_variables(folder: str) -> None:
    Path("server").mkdir()
    with chdir("server"):
        create_compose("base")
        service = {"build": "." if folder == "server" else "server", "expose": [80], "environment": {"A": "${A}$$"}}
        file = Path("..", folder, "compose.yml")
        file.write_text(json.dumps({"services": {"db": service}}))
        file.with_name(".env").write_text("A=untracked\n")
        old = change("Use a variable")
        change("Later")
    Path("night.toml").write_text(
        f'[[cell]]\nname = "a"\ncompose = "{folder}/compose.yml"\nsystem = "server/system.py"'
    )
    planned = plan_runs(read_config("night.toml").cells, 1, Shard(), Path("runs"))[0]
    with temporary_checkout(planned, old) as checkout:
        db = read_project(relocate(planned, checkout).experiment.compose).services["db"]
        assert Path(db.build["context"], "server.py").read_text().endswith("# Use a variable\n")
        assert db.environment["A"] == "untracked$"
