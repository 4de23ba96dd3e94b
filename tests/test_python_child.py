"""No child process imports from the working directory."""

import re
import subprocess

import pytest

from raftstorm.python_child import python_argv
from tests.paths import ROOT

PACKAGES = ("checkers", "harness", "raftstorm", "results", "workloads")
STARTS_PYTHON = re.compile(r"sys\.executable|ProcessPoolExecutor\(|get_context\(|multiprocessing\.(Process|Pool)\b")
ALLOWED = {
    # Programs on nodes, which are run by their path or from raftstorm's own directory:
    "harness/backends/local/cluster.py": 2,
    "harness/backends/local/faulty_disk.py": 2,
    "harness/backends/ssh/remote_helper.py": 1,
    "harness/on_nodes/clock/launch.py": 1,
    # Only looks for programs beside the interpreter:
    "harness/nightly/config.py": 1,
    # Only prints a command:
    "harness/plugins/install_advice.py": 2,
}
POOL = """
from raftstorm.python_child import process_pool
import os
with process_pool(1, os.getpid, ["msgspec"]) as pool:
    print(pool.submit(os.getenv, "PYTHONSAFEPATH").result())
"""


def test_python_is_started_in_one_place():
    files = [file for package in PACKAGES for file in (ROOT / package).rglob("*.py")]
    counts = {str(file.relative_to(ROOT)): len(STARTS_PYTHON.findall(file.read_text())) for file in files}
    assert counts.pop("raftstorm/python_child.py")
    others = [name for name, count in counts.items() if count > ALLOWED.get(name, 0)]
    assert not others, "use python_argv or process_pool from raftstorm.python_child"


@pytest.fixture
def project(tmp_path):
    """A working directory whose modules leave a marker if they are imported."""
    for name in ("msgspec", "queue", "json", "selectors", "signal"):
        (tmp_path / f"{name}.py").write_text("open('marker', 'w').close()\n")
    yield tmp_path
    assert not (tmp_path / "marker").exists()


def python(directory, *arguments, stdin=""):
    done = subprocess.run(python_argv(*arguments), cwd=directory, input=stdin, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.processes
def test_a_pool_ignores_the_working_directory_and_leaves_the_environment_alone(project):
    assert python(project, "-c", POOL) == "None\n"


@pytest.mark.processes
def test_opening_a_result_runs_nothing_beside_it(project):
    options = ("--cluster", "sim", "--nodes", "3", "--seed", "1", "--time-limit", "3", "--rate", "60", "--name", "r")
    python(project, "-m", "raftstorm", "run", *options, "--workload", "register")
    subprocess.run(python_argv("-m", "raftstorm", "live", "results/runs/r"), cwd=project, input=b"stop\n")
    assert len(list((project / "results/runs").glob("*/run.json"))) > 1, "the simulator process did not start"


@pytest.mark.processes
def test_a_client_file_imports_its_neighbours(project):
    (project / "helper.py").write_text("PORT = 7\n")
    (project / "client.py").write_text("from helper import PORT as SYSTEM\n")
    load = "from raftstorm.harness.plugins.system_loader import import_object; print(import_object('client.py'))"
    assert python(project, "-c", load) == "7\n"
