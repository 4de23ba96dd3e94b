"""Maelstrom nodes as local processes."""

from __future__ import annotations

import json
import platform
import re
import shlex
import sys
from itertools import pairwise
from pathlib import Path

import pytest

from raftstorm.harness.driver.recovery.final_restart import wants_final_restart
from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.planning import prepare_plan
from tests.command import RUN_NAME
from tests.end_to_end.processes import MAIN, finish, run, run_extended, start

pytestmark = pytest.mark.skipif(platform.system() != "Linux", reason="local processes need Linux")

NODE = Path(__file__).with_name("primary_node.py")
PARTITION = '[[fault]]\nat = 0.5\nuntil = 2.0\nkind = "partition"\ngroups = [["n1"], ["n2", "n3"]]\n'
PAUSE = '[[fault]]\nat = 2.3\nuntil = 2.9\nkind = "pause"\nnodes = ["n2"]\n'
LATE_SERVICE_HOST = f"""
import asyncio
from raftstorm.harness.systems.maelstrom.system import MaelstromSystem
from tests.main_phase import extend_main_phase

async def start_late(system, node, start=MaelstromSystem.start):
    await asyncio.sleep(1 if node.name == "n3" else 0)
    return await start(system, node)

MaelstromSystem.start = start_late
extend_main_phase()
{MAIN}
"""


def wrapper(*flags):
    """A script that starts the node without exec, and finds it relative to its own path."""
    return f'{shlex.quote(sys.executable)} "${{0%/*}}/{NODE.name}" {" ".join(flags)}\nexit $?'


def run_node(tmp_path, script, options, schedule=None, run=run_extended):
    (tmp_path / NODE.name).write_bytes(NODE.read_bytes())
    (tmp_path / "my-node").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "my-node").chmod(0o755)
    (tmp_path / "faults.toml").write_text(schedule or "")
    faults = "--schedule faults.toml" if schedule else "--nemesis none"
    options = f"--system maelstrom --server ./my-node --nodes 3 --name {RUN_NAME} --json {faults} {options}"
    return run(tmp_path, "run", *options.split())


@pytest.mark.processes
def test_correct_node_is_valid_and_partitions_lose_messages(tmp_path):
    options = "--workload lin-kv,txn-list-append,txn-rw-register --time-limit 3 --rate 400 --call-timeout 0.5"
    code, out, err = run_node(tmp_path, wrapper("ticks"), options, PARTITION + PAUSE)
    assert code == 0, out + err
    assert "without kills or a final restart" in err
    checked = {each["checker"].partition(": ")[0] for each in json.loads(out)["checkers"] if each["operations"]}
    assert checked >= {"lin-kv", "txn-list-append", "txn-rw-register"}

    def gaps(sender, receiver):
        log = (tmp_path / f"results/runs/{RUN_NAME}/nodes/{receiver}/node.log").read_text()
        return [b - a - 1 for a, b in pairwise(map(int, re.findall(rf"tick {sender} (\d+)", log))) if b != a + 1]

    assert sum(gaps("n1", "n2")) > 10
    assert sum(gaps("n2", "n1")) > 10
    assert gaps("n2", "n3") == gaps("n0", "n2") == []


@pytest.mark.processes
def test_a_node_may_call_a_service_before_it_answers_init_and_before_the_service_has_started(tmp_path):
    def run(directory, *arguments):
        return finish(start(directory, *arguments, program=LATE_SERVICE_HOST))

    code, out, err = run_node(tmp_path, wrapper("service", "seed"), "--workload lin-kv --time-limit 1", run=run)
    assert code == 0, out + err


@pytest.mark.slow
@pytest.mark.processes
def test_node_with_stale_reads_is_invalid(tmp_path):
    options = "--workload lin-kv --time-limit 2.2 --call-timeout 0.3"
    code, out, err = run_node(tmp_path, wrapper("stale"), options, PARTITION)
    assert code == 1, out + err
    assert "stale-read" in {anomaly["kind"] for anomaly in json.loads(out)["anomalies"]}


@pytest.mark.processes
@pytest.mark.parametrize("kind", ["kill", pytest.param("terminate", marks=pytest.mark.slow)])
def test_services_keep_their_data_and_serve_every_node_after_their_host_restarts(tmp_path, kind):
    schedule = f'[[fault]]\nat = 0.5\nuntil = 0.8\nkind = "{kind}"\nnodes = ["n3"]\n'
    code, out, err = run_node(tmp_path, wrapper("service"), "--time-limit 1 --call-timeout 0.5", schedule)
    assert code == 0, out + err
    history = list(map(json.loads, (tmp_path / f"results/runs/{RUN_NAME}/history.jsonl").read_text().splitlines()))
    restarted = max(event["index"] for event in history if event["f"] == kind)
    served = {event.get("node") for event in history[restarted:] if event["type"] == "ok"}
    assert served >= {"n1", "n2", "n3"}


@pytest.mark.slow
@pytest.mark.processes
def test_kill_reaches_the_child_of_a_script(tmp_path):
    schedule = '[[fault]]\nat = 0.5\nuntil = 1.0\nkind = "kill"\nnodes = ["n3"]\n'
    script = f"flock -n lock true || exit 7\nflock lock sleep 100 &\n{wrapper()}"
    code, out, err = run_node(tmp_path, script, "--time-limit 3 --call-timeout 0.5", schedule, run)
    assert code == 1, out + err  # n3 is the primary, and has no disk
    assert all(anomaly["checker"].startswith("lin-kv") for anomaly in json.loads(out)["anomalies"])


@pytest.mark.slow
@pytest.mark.processes
def test_other_output_is_an_anomaly(tmp_path):
    code, out, _ = run_node(tmp_path, f"echo starting\n{wrapper()}", "--time-limit 1", run=run)
    assert code == 1
    assert "stdout is only for JSON objects" in json.loads(out)["anomalies"][0]["text"]


@pytest.mark.parametrize(
    ("options", "kills", "restarts", "notice"),
    [
        ({}, False, False, "without kills or a final restart"),
        ({"nemesis": "kill"}, True, False, "without a final restart"),
        ({"nemesis": "kill", "final-restart": True}, True, True, ""),
    ],
)
def test_kills_and_the_final_restart_are_opt_in(options, kills, restarts, notice):
    plan, text = prepare_plan({"system": "maelstrom", "server": str(NODE), **options})
    assert (plan.experiment.cluster, plan.experiment.workload) == ("local", ("lin-kv",))
    assert ("kill" in plan.kinds, wants_final_restart(plan), text.partition(":")[0]) == (kills, restarts, notice)


@pytest.mark.parametrize(
    ("options", "error"),
    [({}, "add --server FILE"), ({"server": str(NODE), "workload": "bank"}, "it needs 'add' steps")],
)
def test_bad_input(options, error):
    with pytest.raises(BadInput, match=error):
        prepare_plan({"system": "maelstrom", **options})
