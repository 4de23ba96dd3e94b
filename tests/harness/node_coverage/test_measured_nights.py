"""Nights and searches in a repository with its own node."""

import json
from pathlib import Path
from xml.etree import ElementTree

import pytest

from raftstorm.harness import node_loader
from raftstorm.harness.batch.simulation_task import DEFAULTS, RunWithTrace, SimulationTask, run_simulation
from raftstorm.harness.run.planning import build_experiment
from raftstorm.results.analysis.change_coverage import Base, ChangeCoverage, ChangedLine, Execution, combine
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.storage.store import RunFolder
from tests.command import command, command_output
from tests.harness.nightly.repository import LATEST, commit, create_repository, edit, git, run_nightly

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("in_tmp_path")]

SMALL = {"runs": 1, "nemesis": "none", "final_restart": False}
DRAIN = "def _drain(state: State, command: Command, index: int) -> Result:"


def change_write_and_drain():
    edit("replica/command_handlers.py", "    if command.second is not None:\n", "    if command.second != None:\n")
    edit("replica/command_handlers.py", "queue.elements.clear()", "queue.elements *= 0")


def test_a_function_that_never_runs_keeps_nights_from_passing():
    create_repository(**SMALL)
    change_write_and_drain()
    commit("Change three functions")
    night = run_nightly(1, exit_code=2)
    executions = {line["function"]: line["execution"] for line in night["change"]["lines"]}
    assert executions == {"_write": "run", "_drain": "function not entered", "_acquire": "function not entered"}
    assert "no traced run entered the changed code in _drain (replica/command_handlers.py:" in night["unchecked"][0]
    assert "1 of 3 lines that changed" in (LATEST / "summary.md").read_text()

    [write] = [line for line in night["change"]["lines"] if line["function"] == "_write"]
    assert write["has_untaken_branch"]
    file = ElementTree.parse(LATEST / "coverage.xml").find(".//class[@filename='node/replica/command_handlers.py']")
    hits = {int(line.get("number")): line.get("hits") for line in file.iter("line")}
    assert [hits[line["line"]] for line in night["change"]["lines"]] == ["1", "0", "0"]

    # Another commit does not make the untested code old.
    edit("replica/command_handlers.py", DRAIN, f"{DRAIN}  # pragma: no cover")
    commit("Exclude one")
    night = run_nightly(2, exit_code=2)
    assert [line["function"] for line in night["change"]["lines"]] == ["_write", "_acquire"]


def test_a_search_says_what_only_real_nodes_run():
    create_repository()
    edit("runtime/files.py", "            os.fsync(opened.fileno())\n", "")
    options = [
        "--node-source",
        "node",
        "--runs",
        "1",
        "--jobs",
        "1",
        "--nodes",
        "3",
        "--time-limit",
        "2",
        "--seed",
        "2",
    ]
    code, out, _ = command_output("explore", *options, "--workload", "register", "--nemesis", "none", "--rate", "60")
    assert code == 2
    assert "UNKNOWN: no real node entered the changed code in Files." in out
    assert "raftstorm explore --cluster docker --nemesis kill,power --node-source node" in out


def test_a_failure_of_a_branch_is_bisected_before_further_seeds_run(capsys):
    create_repository(runs=12, nemesis="partition", nodes=4, final_restart=False)
    git("switch", "--create", "feature")
    edit("raft/quorum.py", "> len(voters) // 2", ">= len(voters) // 2")
    bad = commit("Simplify the quorum")
    commit("Change nothing")
    assert command("nightly", "night.toml", "--seed", "1", "--jobs", "1") == 1
    [bisection] = {each["bisection"]["bad"] for each in json.loads((LATEST / "night.json").read_text())["found"]}
    assert bisection == bad
    assert (LATEST / "bisect.jsonl").stat().st_mtime < (LATEST / "journal.jsonl").stat().st_mtime


def test_the_summary_quotes_the_run_that_its_command_replays():
    create_repository(**SMALL, bug="read-without-confirming", time_limit=1)
    [found] = run_nightly(1, exit_code=1)["found"]
    shrunk = RunFolder(LATEST / found["runs"][0])
    assert shrunk.path.parent.name == "small"
    assert found["text"] in {group.brief for group in failure_groups(shrunk.info(), shrunk.stored_verdict())}


def test_tracing_does_not_alter_a_simulation():
    create_repository()
    experiment = build_experiment(DEFAULTS, {"node-source": "node", "seed": 5, "nodes": 3, "time-limit": 3.0})
    with node_loader.use_node_source(experiment):
        plain, traced = (run_simulation(SimulationTask(experiment, is_traced=each)) for each in (False, True))
    assert plain.digest == traced.digest != ""
    assert not isinstance(plain, RunWithTrace)
    assert traced.trace.checked_arcs["replica/requests.py"] < traced.trace.arcs["replica/requests.py"]


@pytest.mark.docker
@pytest.mark.slow
def test_code_that_only_real_nodes_run_gets_power_faults():
    create_repository(**SMALL)
    write_snapshot = "            _write_all(opened.fileno(), data)\n"
    edit("runtime/files.py", write_snapshot + "            os.fsync(opened.fileno())\n", write_snapshot)
    night = run_nightly(1, exit_code=1)
    cells = {cell for failure in night["found"] for cell in failure["cells"]}
    assert cells - {"real-nodes/syncs"} == {"real-nodes"}  # the scenarios may show it too
    assert [line["execution"] for line in night["change"]["lines"]] == ["run"]
    assert Path(LATEST, "coverage.xml").read_text().count("node/runtime/files.py") == 1


@pytest.mark.docker
@pytest.mark.slow
def test_a_sync_just_after_its_acknowledgement_is_found():
    create_repository(**SMALL)
    sync = "        os.fdatasync(descriptor)\n"
    acknowledge = "        if token is not None:\n            self._synced(token)\n"
    edit("runtime/files.py", sync + acknowledge, acknowledge + sync)
    night = run_nightly(1, exit_code=1)
    assert any("real-nodes/syncs" in failure["cells"] for failure in night["found"])


def test_shards_add_up():
    def shard(first, second, *, has_unbuilt_dockerfile):
        executions = enumerate((first, second), start=1)
        lines = (ChangedLine(file="a.py", line=line, function=f"f{line}", execution=each) for line, each in executions)
        return ChangeCoverage(
            base=Base("a" * 40, "then"),
            lines=tuple(lines),
            traced_runs=2,
            has_unbuilt_dockerfile=has_unbuilt_dockerfile,
        )

    one = shard(Execution.RUN, Execution.NOT_ENTERED, has_unbuilt_dockerfile=True)
    other = shard(Execution.NOT_ENTERED, Execution.NOT_RUN, has_unbuilt_dockerfile=False)
    assert (len(one.gaps()), len(other.gaps()), combine([one, other]).gaps()) == (2, 1, [])
    expected = ["1 of 2 lines that changed since then (aaaaaaa) ran, in 4 traced runs.", "Not run: a.py:2."]
    assert combine([one, other]).sentences() == expected
