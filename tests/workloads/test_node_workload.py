"""A workload for an operation that a team has added to its copy of the node."""

import shutil
from pathlib import Path

import pytest

import raftstorm
from raftstorm.client import BadInput, Definite, Indefinite, NodeWorkload, check, operation
from raftstorm.harness.cli.init_node import copy_node
from raftstorm.harness.nightly.config import read_config
from raftstorm.harness.options.plugin_selection import resolve_workloads
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.world.virtual import VirtualWorld
from tests.paths import ROOT

pytestmark = pytest.mark.usefixtures("in_tmp_path")

EXAMPLE = ROOT / "docs/examples/mcas.py"
PARSER = """
COMMANDS["mcas"] = lambda request: _Payload(Operation.MCAS, "", [request["keys"], request["new"]], request["expected"])
"""
HANDLER = """
def _mcas(state, command, index):
    keys, new = command.value
    matched = [state.values.get(key) for key in keys] == list(command.second)
    for key, value in zip(keys, new):
        if {condition}:
            state.put(key, value)
    return Result(index, {{"matched": matched}})

_OPERATIONS[Operation.MCAS] = _mcas
"""


def add_mcas(condition):
    replica = Path("node_image/replica")
    command = replica / "command.py"
    command.write_text(command.read_text().replace("    TRANSACT =", "    MCAS = 99\n    TRANSACT ="))
    for file, addition in (("requests.py", PARSER), ("command_handlers.py", HANDLER.format(condition=condition))):
        (replica / file).write_text((replica / file).read_text() + addition)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("condition", "verdict"),
    [("matched", "valid"), ("matched or key.endswith('.a')", "invalid"), (None, "unknown")],
    ids=["correct", "partly applied", "missing"],
)
def test_the_example_judges_a_new_operation(condition, verdict):
    copy_node()
    if condition:
        add_mcas(condition)
    options = {"cluster": "sim", "seed": 1, "nodes": 3, "nemesis": "none", "time_limit": 2, "rate": 50}
    run = raftstorm.run(**options, node_source="node_image", workload=f"{EXAMPLE}:Mcas")
    assert run.verdict()["verdict"] == verdict


def test_the_guide_shows_the_example():
    assert EXAMPLE.read_text() in (ROOT / "docs/guides/nightly.md").read_text()


def test_it_can_be_added_to_all():
    plan = read_plan({"cluster": "sim"})
    built_in = resolve_workloads(["all"], plan.system)
    plan = read_plan({"cluster": "sim", "workload": f"all,{EXAMPLE}:Mcas"})
    assert {workload.name for workload in plan.workloads} == {*built_in, "mcas"}


def test_a_cell_finds_it_beside_the_night_file():
    Path("team").mkdir()
    shutil.copy(EXAMPLE, "team")
    Path("team/night.toml").write_text('[[cell]]\nname = "a"\ncluster = "sim"\nworkload = "all,mcas.py:Mcas"\n')
    [cell] = read_config("team/night.toml").cells
    assert {"mcas", "register"} <= {*cell.experiment.workload}


def test_a_failure_after_an_update_leaves_the_operation_indeterminate():
    class Session:
        async def command(self, request):
            if request["op"] == "refused":
                raise Definite("refused")
            return {"ok": True, "index": 1}

    async def operate():
        workload = NodeWorkload(Session(), False, 0)
        with pytest.raises(Definite):
            await workload.request("refused")
        await workload.request("write")
        with pytest.raises(Indefinite):
            await workload.request("refused")

    VirtualWorld().run(operate())


async def put(self, key): ...


@pytest.mark.parametrize(
    ("members", "sentence"),
    [
        ({}, "has no method with @operation"),
        ({"put": operation(lambda self, key: None)}, "must be an `async def`"),
        ({"put": operation(put)}, "needs a `model`"),
        ({"request": operation(put)}, "rename it"),
        ({"put": operation(put), "rule": check(lambda operations: [])}, "Mine.rule would be ignored"),
    ],
)
def test_mistakes_are_refused(members, sentence):
    with pytest.raises(BadInput, match=sentence):
        type("Mine", (NodeWorkload,), members).as_workload()
