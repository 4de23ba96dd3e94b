"""Every command works with a compose file and a client in one file."""

from __future__ import annotations

import html
import json
import re
import shlex
from pathlib import Path

import pytest

from tests.end_to_end.processes import finish, run, start
from tests.harness.backends.compose.conftest import compose_installed  # noqa: F401 (a fixture)
from tests.harness.systems.custom import dictionary

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("compose_installed")]
SYSTEM = ["--compose", "compose.yml", "--system", "system.py"]


@pytest.fixture
def project(tmp_path: Path, node_image: str) -> Path:
    """One node that runs the dictionary server, and the dictionary's client."""
    server = dictionary.SERVER.replace("127.0.0.1", "0.0.0.0")
    service = {"image": node_image, "command": ["python3", "-c", server, "8080"], "expose": [8080]}
    (tmp_path / "compose.yml").write_text(json.dumps({"services": {"db": service}}))
    (tmp_path / "system.py").write_text(Path(dictionary.__file__).read_text().partition("class Dictionary(")[0])
    return tmp_path


def test_doctor(project: Path) -> None:
    code, out, err = run(project, "doctor", *SYSTEM, "--nemesis", "clock,pause", "--json")
    assert code == 0, err
    assert {"node db", "clock fault", "pause fault"} <= {row["item"] for row in json.loads(out)["checks"] if row["ok"]}


@pytest.mark.slow
def test_a_pytest_run_can_be_replayed_with_the_printed_command(project: Path) -> None:
    (project / "test_mine.py").write_text(
        "import pytest\n@pytest.mark.raftstorm(system='system.py', compose='compose.yml', rate=100)\n"
        "def test_clock(raftstorm_cluster): raftstorm_cluster.clock('db', -30, seconds=0.5); raftstorm_cluster.sleep(1)"
    )
    code, out, err = finish(start(project, program="import pytest; raise SystemExit(pytest.main())"))
    assert (code, "1 passed" in out) == (0, True), out + err
    report = (project / "results/runs/latest/report.html").read_text()
    _, *replay = shlex.split(html.unescape(re.findall('<code id="command">(.*?)</code>', report)[0]))
    code, out, err = run(project, *replay)
    assert code == 0, out + err
    [fault] = json.loads((project / "results/runs/latest/verdict.json").read_text())["faults"]
    assert (fault["kind"], fault["effective"]) == ("clock", 1)


@pytest.mark.slow
def test_nightly(project: Path) -> None:
    cell = 'name = "mine"\ncompose = "compose.yml"\nsystem = "system.py"\nnemesis = "none"\ntime-limit = 3\nruns = 1'
    (project / "night.toml").write_text(f"[[cell]]\n{cell}\n")
    (project / "elsewhere").mkdir()
    code, out, err = run(project / "elsewhere", "nightly", "../night.toml")
    assert (code, "1 valid" in out) == (0, True), out + err


def test_a_service_that_exits_during_the_setup_is_reported_instead_of_the_hook(project: Path) -> None:
    with (project / "system.py").open("a") as system:
        system.write("DictionaryClient.startup_timeout_s = 1000\n")
        system.write("DictionaryClient.setup_cluster = lambda self: self.run_command('sleep 2; kill $PID; exit 1')\n")
    code, _, err = run(project, "run", *SYSTEM, "--services=db:8080", "--nemesis=none")
    assert code == 3
    assert "Service db exited with code 143" in err
