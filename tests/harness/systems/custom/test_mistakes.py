"""The errors that the author of a system file may make, in complete runs."""

import json
from pathlib import Path

import pytest

import raftstorm
from raftstorm.harness.errors import CannotRun
from tests.command import command_output
from tests.harness.systems.custom import dictionary
from tests.harness.systems.custom.fake_file import QUIET, RUN, write_fake
from tests.virtual_time import FakeSystem, Registers

pytestmark = pytest.mark.virtual_time

STALE_HINT = "ask for the strongest consistency level, and return from an update only once the server has confirmed it"


def test_a_system_can_be_passed_as_an_object(tmp_path: Path) -> None:
    system = FakeSystem(Registers)
    folder = raftstorm.run(system=system, results=str(tmp_path), **dictionary.OPTIONS)
    assert folder.verdict()["verdict"] == "valid"


def test_a_cluster_without_a_leader_is_recorded_as_not_ready(tmp_path: Path) -> None:
    """A nightly run blames the tested commit for that."""
    members = {"status": lambda self: "follower"}
    system = FakeSystem(type("NoLeader", (Registers,), members))
    with pytest.raises(CannotRun, match="within 60 s"):
        raftstorm.run(system=system, results=str(tmp_path), **dictionary.OPTIONS)
    [metadata] = {file.resolve() for file in tmp_path.glob("**/run.json")}
    assert json.loads(metadata.read_text())["start_failure"] == "ready"


@pytest.mark.parametrize(
    ("method", "exit_code"),
    [
        *[(f"System.{name}", 3) for name in ("check", "checkers", "install", "start", "pid", "status", "version")],
        ("System.state", 2),
        *[(f"Store.{name}", code) for name, code in {"connect": 3, "write": 2, "close": 2}.items()],
    ],
)
def test_an_exception_is_reported_with_file_and_line(tmp_path: Path, method: str, exit_code: int) -> None:
    line = write_fake(f"{method} = lambda *a, **k: oops")
    code, out, err = command_output(*RUN, *QUIET)
    assert code == exit_code, out + err
    assert f"name 'oops' is not defined (at {tmp_path}/system.py:{line}," in out + err
    assert "in raftstorm" not in out + err


@pytest.mark.parametrize(
    ("patch", "failures"),
    [("", []), ("Store.write = lambda *a: None", [("read('r0')", "returned None", f"expected 2: {STALE_HINT}")])],
)
def test_doctor_tries_operations_and_faults(patch: str, failures: list[object]) -> None:
    write_fake(patch)
    options = ["--system=system.py", "--cluster=local", "--nodes=1", "--nemesis=kill", "--json"]
    code, out, err = command_output("doctor", *options)
    assert code == (3 if failures else 0), err
    checks = json.loads(out)["checks"]
    assert [(row["item"], row["found"], row["hint"]) for row in checks if row["ok"] is False] == failures
    assert {"node n1", "kill fault"} <= {row["item"] for row in checks if row["ok"]}


def test_a_recurring_programming_error_ends_the_run() -> None:
    line = write_fake("Store.write = lambda self, key, value: key + 1")
    code, out, err = command_output(*RUN, *QUIET, "--time-limit=1h")
    assert code == 2, out + err
    assert "the client kept raising TypeError" in err
    assert f"system.py:{line}" in "".join(out.split())  # the path may be wrapped
