"""A backend from another package (the manual's example), and topologies with nodes that clients do not use."""

import json
import re
import subprocess
import sys

import msgspec
import pytest

import raftstorm
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.systems.raft.system import RaftSystem
from raftstorm.results.storage.recorded_cluster import RecordedBackend, recorded_backend
from raftstorm.results.storage.run_info import decode_run
from tests.command import command
from tests.paths import manual_section
from tests.plugin import install

MAINTENANCE = """
from raftstorm.harness.plugins.backend import Cleanup, Row

class Maintained(BareBackend):
    @classmethod
    def diagnose(cls):
        return [Row(item="bare metal", ok=False, found="rust", hint="polish it")]

    @classmethod
    def clean(cls, *, force, images, inventory):
        return Cleanup(removed=["the rust"])
"""
KILL_N3 = '[[fault]]\nat = 0.3\nfor = 0.3\nkind = "kill"\nnodes = ["n3"]\n'


class WithWitness(RaftSystem):
    def assign_roles(self, nodes):
        return [*nodes[:-1], msgspec.structs.replace(nodes[-1], clients=False)]


@pytest.fixture
def bare(tmp_path, monkeypatch):
    section = manual_section("plug-ins.md", "A backend")
    code = re.findall(r"```python\n(.*?)```", section, re.DOTALL)[0] + MAINTENANCE
    install(code, "raftstorm.backends", "bare", "bare_backend:Maintained", tmp_path / "site", monkeypatch)


@pytest.mark.processes
@pytest.mark.usefixtures("bare")
@pytest.mark.parametrize("cluster", ["bare", "sim"])
def test_faults_hit_a_node_that_clients_do_not_use(cluster, tmp_path):
    (schedule := tmp_path / "kill.toml").write_text(KILL_N3)
    options = {"nodes": 3, "workload": "register", "read_mode": "stale", "time_limit": 1.5, "seed": 1}
    folder = raftstorm.run(
        cluster=cluster, system=WithWitness, schedule=str(schedule), results=str(tmp_path), **options
    )
    run, history = folder.run(), folder.history()
    assert [(node["name"], node["clients"]) for node in run["topology"]] == [("n1", True), ("n2", True), ("n3", False)]
    assert recorded_backend(decode_run(run)) == RecordedBackend(cluster, simulated=cluster == "sim", shares_clock=True)
    assert {event.node for event in history.events if event.f == "read" and event.type == "ok"} == {"n1", "n2"}
    (kill,) = [event for event in history.nemesis if event.f == "kill" and event.type == "ok"][:1]
    assert kill.value["targets"] == ["n3"]
    assert folder.verdict()["anomalies"] == []
    assert folder.report_path.read_text().count("server (no clients)") == (cluster != "sim")


@pytest.mark.usefixtures("bare")
def test_faults_and_options_follow_from_what_the_backend_declares():
    assert set(read_plan({"cluster": "bare", "nemesis": "all"}).kinds) == {"kill", "pause", "restart"}
    with pytest.raises(BadInput, match=r"^--cluster bare cannot do partition faults, .* give --cluster docker\.$"):
        read_plan({"cluster": "bare", "nemesis": "partition"})
    with pytest.raises(BadInput, match=r"^--image only applies to containers, which --cluster bare does not use"):
        read_plan({"cluster": "bare", "image": "mine"})


@pytest.mark.usefixtures("bare")
def test_doctor_and_clean_ask_the_backend(monkeypatch, capsys):

    monkeypatch.setattr(plugins, "names", lambda kind: ["bare"])  # leaves this machine's real leftovers alone
    assert command("doctor", "--json") == 3
    row = {"item": "bare metal", "ok": False, "found": "rust", "hint": "polish it", "place": "bare"}
    assert json.loads(capsys.readouterr().out)[-1] == row
    assert (command("clean"), capsys.readouterr().out) == (0, "removed the rust\n")


@pytest.mark.parametrize(
    ("assign", "error"),
    [
        (lambda nodes: nodes[1:], "The topology must list the nodes n1, n2, not n2"),
        (lambda nodes: [msgspec.structs.replace(node, clients=False) for node in nodes], "Clients may connect to none"),
    ],
)
def test_an_invalid_topology_is_refused(assign, error):
    system = RaftSystem()
    system.assign_roles = assign
    with pytest.raises(BadInput, match=error):
        read_plan({"system": system, "nodes": 2})


@pytest.mark.parametrize(
    ("run", "expected"),
    [
        ({"backend": 7}, ("docker", False, True)),
        ({}, ("docker", False, True)),
        ({"backend": {"name": "cloud", "simulated": False, "shares_clock": False}}, ("cloud", False, False)),
    ],
)
def test_recorded_backend(run, expected):
    assert recorded_backend(decode_run(run)) == RecordedBackend(*expected)


@pytest.mark.processes
def test_a_simulation_loads_no_other_backend_and_checking_loads_none(tmp_path):
    def loaded(statement):
        program = f"import sys, raftstorm\n{statement}\nprint(*sys.modules)"
        output = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, check=True).stdout
        pattern = r"docker|paramiko|yaml|raftstorm\.harness\.backends\.(simulator|\w+\.backend)"
        return [name for name in output.decode().split() if re.fullmatch(pattern, name)]

    assert loaded("import raftstorm.harness.run.execute; assert 'numpy' not in sys.modules") == []
    simulate = "raftstorm.run(cluster='sim', nodes=1, nemesis='none', time_limit=1, rate=5)"
    assert loaded(simulate) == ["raftstorm.harness.backends.simulator"]
    check = "from raftstorm.harness.checking.stored_run import check_run; check_run(raftstorm.read_run())"
    assert loaded(check) == []
