"""Runs the pytest plugin on the example project of docs/guides/testing.md, plus tests with known outcomes."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.paths import manual_page

pytestmark = pytest.mark.processes

PAGE = manual_page("testing.md")
DEADLINE_S = 60.0

EXTRA_TESTS = """
import pytest


@pytest.mark.raftstorm(cluster="sim", seed=1)
def test_fails_by_itself(raftstorm_cluster):
    raftstorm_cluster.partition(["n1"], ["n2", "n3"], hold=True)
    assert raftstorm_cluster.undo()["targets"] == ["n9"]


class TestUnknown:
    pytestmark = pytest.mark.raftstorm(nemesis="kill", nemesis_interval=1000)  # which will not come in time

    @pytest.mark.raftstorm(cluster="sim", seed=1)
    def test_fails(self, raftstorm_cluster):
        with pytest.raises(ValueError, match="did you mean 'leader'"):
            raftstorm_cluster.kill("ledaer")

    @pytest.mark.raftstorm(cluster="sim", seed=1, unknown="pass")
    def test_passes(self, raftstorm_cluster):
        raftstorm_cluster.stop()
        with pytest.raises(ConnectionError, match="is over"):
            raftstorm_cluster.heal()


@pytest.mark.parametrize("time", [1, 2])
@pytest.mark.raftstorm(cluster="sim", seed=1, bug="forget-vote")
def test_twice(raftstorm_cluster, time):
    for _ in range(30):
        raftstorm_cluster.kill("minority", seconds=0.3)
        raftstorm_cluster.sleep(1)


@pytest.mark.raftstorm(cluster="sim", seed=1, bug="never-sync")
def test_violation_before_the_main_phase(raftstorm_cluster):
    raftstorm_cluster.isolate("leader")


@pytest.mark.raftstorm(nodez=3)
def test_unknown_option(raftstorm_cluster): ...


@pytest.mark.raftstorm(3)
def test_option_without_a_name(raftstorm_cluster): ...


@pytest.mark.raftstorm(unknown="maybe")
def test_odd_value(raftstorm_cluster): ...
"""

OUTCOMES = {
    "test_failover": ("passed", ""),
    "test_money_is_kept": ("passed", ""),
    "test_a_minority_may_fail": ("passed", ""),
    # The loss is a "Lost write" only if two nodes return the old value before a client overwrites it. Otherwise, its
    # title is that of another symptom, such as "Index behind".
    "test_a_known_bug": (
        "failure",
        r"raftstorm: INVALID, (.+)\n(.*\n)*Anomaly +\1(.*\n)*Report: .*/report.html\nReplay: ",
    ),
    "test_fails_by_itself": ("failure", r"assert \['n1', 'n2', 'n3'\] == \['n9'\]"),
    "test_fails": ("failure", r"raftstorm: UNKNOWN, .*\n(.*\n)*Inconclusive .*kill"),
    "test_violation_before_the_main_phase": ("failure", "INVALID"),
    "test_passes": ("passed", ""),
    **{
        f"test_twice[{time}]": (
            "failure",
            r'INVALID, "Vote persistence" violated\n(.*\n)*Anomaly [^(]*starts\s+again\s+in\s+term\s+1(.*\n)*.*seed=1',
        )
        for time in (1, 2)
    },
    "test_unknown_option": ("error", "No such option '--nodez'"),
    "test_option_without_a_name": ("error", "takes keyword arguments, like nodes=3, not 3"),
    "test_odd_value": ("error", "unknown must be 'fail' or 'pass', not 'maybe'"),
}


def blocks(language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", PAGE.read_text("utf-8"), re.DOTALL)


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """Writes the example project from the guide."""
    (settings,) = blocks("toml")
    (tmp_path / "pyproject.toml").write_text(settings)
    for code in blocks("python"):
        (tmp_path / code.split()[1]).write_text(code)  # "# test_failover.py"
    return tmp_path


def start_pytest(folder: Path, *options: str) -> subprocess.Popen[str]:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST")}
    # Disable third-party plug-ins, which take longer to import than pytest.
    disabled = [f"-pno:{plugin}" for plugin in ("cacheprovider", "hypothesispytest", "anyio")]
    command = [sys.executable, "-m", "pytest", *disabled, *options]
    return subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE, text=True)


def test_outcomes(project: Path) -> None:
    (project / "test_others.py").write_text(EXTRA_TESTS)
    output, _ = start_pytest(
        project, "-n", "2", "--dist=worksteal", "--runxfail", "--junitxml=outcomes.xml"
    ).communicate()
    cases = {case.attrib["name"]: case for case in ElementTree.parse(project / "outcomes.xml").iter("testcase")}
    assert cases.keys() == OUTCOMES.keys(), output
    for name, (outcome, pattern) in OUTCOMES.items():
        (result,) = [*cases[name]] or [ElementTree.Element("passed")]
        assert result.tag == outcome, output
        assert re.search(pattern, f"{result.get('message')}\n{result.text}"), output
    assert "Captured raftstorm call" in output
    assert "raftstorm: VALID\n" in output  # of the test that failed by itself
    first, second = (folder.read_bytes() for folder in project.glob("results/runs/test_twice-*/history.jsonl"))
    assert first == second


def test_a_setting_without_a_value(project: Path) -> None:
    output, _ = start_pytest(project, "-o", "raftstorm=nodes", "test_failover.py").communicate()
    assert "takes lines like nodes=3, not 'nodes'." in output


def test_the_session_ends_with_a_killed_pytest(project: Path) -> None:
    (project / "test_killed.py").write_text("import signal\n\ndef test_killed(raftstorm_cluster): signal.pause()\n")
    tests = start_pytest(project, "test_killed.py")
    try:
        wait_for(lambda: [*project.glob("results/runs/test_killed-*/history.jsonl")])
        (folder,) = project.glob("results/runs/test_killed-*")
        assert len(processes_of(folder)) >= 4  # the session and its nodes
    finally:
        tests.kill()
        tests.communicate()
    wait_for(lambda: not processes_of(folder))
    assert (folder / "verdict.json").exists()


def wait_for(condition: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.05)


def processes_of(folder: Path) -> list[str]:
    """Returns the ids of the processes whose command line names the run."""
    found = []
    for command in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            if folder.name.encode() in command.read_bytes():
                found.append(command.parent.name)
        except OSError:  # the process has exited
            continue
    return found
