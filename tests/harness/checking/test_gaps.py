"""The gaps in a stored run's evidence decide its verdict, and reach everything that shows the verdict."""

import asyncio
import json
import time
from xml.etree import ElementTree

import pytest

from raftstorm.checkers.overload import SchedulingDelay
from raftstorm.harness.checking.stored_run import check_run
from raftstorm.harness.world.load_meter import LoadMeter
from raftstorm.harness.world.real import RealWorld
from raftstorm.results.storage.store import create
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.summary import summary

NS = 10**9


def store_run(root, *, final_read="ok", **metadata):
    """Stores a run of the counter workload on one node."""
    folder = create(root, "run")
    operations = [(at, f, "ok") for at in range(1, 25) for f in ("read", "add")] + [(31, "read", final_read)]
    events, total = [], 0
    for at, f, outcome in operations:
        common = {"time": at * NS, "process": 0, "f": f, "key": "counter0"}
        common |= {"read": "linearizable"} if f == "read" else {}
        total += f == "add"
        events.append({**common, "type": "invoke", "value": 1 if f == "add" else None})
        events.append({**common, "type": outcome, "value": 1 if f == "add" else total, "node": "n1"})
    folder.history_path.write_text("".join(json.dumps({"index": i, **e}) + "\n" for i, e in enumerate(events)))
    folder.node_folder("n1").mkdir()
    (folder.node_folder("n1") / "node.log").write_text("started\n")
    phases = [{"name": "main", "begin": 0, "end": 30 * NS}, {"name": "final reads", "begin": 30 * NS, "end": 32 * NS}]
    options = {"system": "etcd", "cluster": "local", "workload": ["counter"], "nemesis": []}
    complete = {"run_seconds": 32.0, "evidence": {}, "nodes": [{"name": "n1"}]}
    run = {"options": options, "phases": phases, **complete, **metadata}
    folder.save_run(run | {"topology": run["nodes"]})
    return folder


@pytest.mark.parametrize(
    ("run", "expected", "kind", "text"),
    [
        ({"final_read": "fail"}, "unknown", "unread-writes", "No final read covered 24 acknowledged writes"),
        ({"nodes": [{"name": "n1"}, {"name": "n2"}]}, "unknown", "unreached-nodes", "Clients never reached n2"),
        ({"scheduling_delay": {"measured_s": 30, "total_s": 9}}, "valid", "overload", "The machine was overloaded"),
        ({"scheduling_delay": {"measured_s": 30, "total_s": 9, "own_s": 8}}, "valid", "overload", "its own CPU time"),
    ],
)
def test_a_gap_is_shown_everywhere(tmp_path, run, expected, kind, text):
    folder = store_run(tmp_path, **run)
    verdict = check_run(folder)
    kinds = [kind, "unrecovered-node"] if "final_read" in run else [kind]
    assert (verdict["verdict"], [gap["kind"] for gap in verdict["gaps"]]) == (expected, kinds)
    assert text in summary(decode_verdict(verdict), width=400)
    assert text in folder.report_path.read_text().partition('<header class="banner">')[2].partition("</header>")[0]
    assert text in ElementTree.parse(folder.junit_path).find(f".//property[@name='gap.{kind}']").get("value")


def test_a_pass_states_its_evidence_and_excuses_nodes_without_clients(tmp_path):
    folder = store_run(tmp_path, topology=[{"name": "n1"}, {"name": "store", "clients": False}])
    verdict = check_run(folder)
    assert (verdict["verdict"], verdict["gaps"]) == ("valid", [])
    assert verdict["tested"] == ["Every written key was read at the end.", "Clients reached every node."]
    assert " ".join(verdict["tested"]) in summary(decode_verdict(verdict), width=400, verbose=True)


def test_a_blocked_event_loop_counts_as_scheduling_delay():
    async def block() -> SchedulingDelay:
        world = RealWorld(0)
        meter = LoadMeter(world.now)
        task = asyncio.create_task(meter.run(world))
        await asyncio.sleep(0)
        time.sleep(0.3)  # noqa: ASYNC251
        await asyncio.sleep(0.01)
        task.cancel()
        return meter.delay

    assert asyncio.run(block()).max_s > 0.2
