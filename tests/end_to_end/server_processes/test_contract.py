"""On every real backend, faults and the cleanup reach all of a server's processes, and no others."""

from __future__ import annotations

import asyncio
import json
import shlex
import socket
import subprocess
from contextlib import nullcontext, suppress
from pathlib import Path

import pytest
from rich.console import Console

from raftstorm.checkers.cluster.fault_intervals import injected_faults
from raftstorm.harness.backends.control.ssh_keys import generate, public_text
from raftstorm.harness.backends.docker import fuse_check
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.run.progress import PlainDisplay, Progress
from raftstorm.harness.run.real.deploy import Deployment, deploy
from raftstorm.harness.world.real import RealWorld
from raftstorm.results.storage.store import RunFolder
from tests.command import clean_run, command
from tests.end_to_end.processes import finish, lines, run, start, wait
from tests.end_to_end.server_processes import system
from tests.end_to_end.server_processes.system import WAYS, server_command
from tests.harness.on_nodes.test_server_launch import free_port
from tests.hosts import SUDOER, hosts

pytestmark = [pytest.mark.processes, pytest.mark.skipif(not Path("/proc/self").exists(), reason="it needs Linux")]
docker, slow = pytest.mark.docker, pytest.mark.slow


@pytest.fixture(scope="module")
def machines(node_image, tmp_path_factory):
    """Hosts on which the same program already runs. The first also has a stopped service and its supervisor."""
    with hosts(list(WAYS), node_image, tmp_path_factory.mktemp("hosts")) as created:
        for machine in created.machines:
            machine.run(f"{shlex.join(server_command('forking', 9000, 'unrelated'))} > /dev/null 2>&1")
        loop = "import os, sys, time\nwhile True: time.sleep(0.1); os.path.exists('/srv/up') and os.system(sys.argv[1])"
        supervisor = shlex.join(
            ["python3", "-c", loop, shlex.join([*server_command("title", 8000, "service"), "/srv"])]
        )
        files = "mkdir /srv/data; echo earlier > /srv/log; echo original > /srv/settings"
        created.machines[0].run(f"{files}; setsid {supervisor} > /dev/null 2>&1 &")
        yield created


@pytest.fixture
def options(request, tmp_path, name):
    """The options that run the servers on a backend. Afterwards, it checks that they are gone, and nothing else is."""
    backend, machines = request.param, None
    chosen = ["--system", system.__file__, "--param", f"marker=server-of-{name}", "--nodes", "4", "--cluster", backend]
    if backend == "ssh":
        machines = request.getfixturevalue("machines")
        chosen, before = [*chosen, "--inventory", machines.inventory(user=SUDOER)], machines.states()
    elif backend == "compose":
        image, stay = request.getfixturevalue("node_image"), ["sh", "-c", '"$$@"; sleep 1000', "sh"]
        services = {
            node: {"image": image, "command": stay + server_command(way, 8000, f"server-of-{name}"), "expose": [8000]}
            for node, way in WAYS.items()
        }
        (tmp_path / "compose.yml").write_text(json.dumps({"services": services}))
        chosen = ["--system", f"{system.__file__}:Ids", "--compose", "compose.yml", "--services", ",".join(WAYS)]
    with subprocess.Popen(server_command("title", free_port(), "unrelated")) as unrelated:
        yield chosen
        status = Path(f"/proc/{unrelated.pid}/status").read_text()
        unrelated.kill()
    assert "State:\tS" in status or "State:\tR" in status
    assert list(processes_with(f"server-of-{name}")) == []
    assert machines is None or machines.changes(before) == []


def processes_with(word):
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            if word.encode() in path.read_bytes():
                yield path.parent.name


def begin(folder, name, options, faults, seconds):
    """Starts a run. Each fault is a kind, its time, its duration and its nodes."""
    tables = ['[[fault]]\nkind = "{}"\nat = {}\nfor = {}\nnodes = {}\n'.format(*fault) for fault in faults]
    (folder / "faults.toml").write_text("".join(tables))
    nemesis = ["--schedule", "faults.toml"] if faults else ["--nemesis", "none"]
    limits = ["--time-limit", str(seconds), "--rate", "60", "--call-timeout", "0.5", "--no-final-restart"]
    return start(folder, "run", *options, *nemesis, *limits, "--name", name)


def history_file(folder, name):
    return folder / "results" / "runs" / name / "history.jsonl"


def events(folder, name):
    path = history_file(folder, name)
    return [json.loads(line) for line in path.read_text().split("\n")[:-1]] if path.exists() else []


def served(history):
    """Returns the nodes that have responded to a request which was also sent within these events."""
    sent, nodes = set(), set()
    for event in history:
        if event["f"] == "generate" and event["type"] == "invoke":
            sent.add(event["process"])
        elif event["type"] == "ok" and event["process"] in sent:
            nodes.add(event["node"])
    return nodes


def during(history, kind):
    """Returns the events from a fault's confirmation to the request to heal it."""
    first = next(at for at, event in enumerate(history) if (event["f"], event["type"]) == (kind, "ok"))
    last = next(at for at, event in enumerate(history) if at > first and event["f"] == kind)
    return history[first : last + 1]


def backends(*, slow_ones):
    return [
        pytest.param(name, marks=[*([docker] if name != "local" else []), *([slow] if name in slow_ones else [])])
        for name in ("local", "ssh", "docker", "compose")
    ]


def answers(node):
    with suppress(OSError), socket.create_connection((node.host, node.port), 0.3) as connection:
        return bool(connection.recv(7))
    return False


@pytest.mark.usefixtures("in_tmp_path")
@pytest.mark.parametrize("options", backends(slow_ones=("ssh", "docker", "compose")), indirect=True)
def test_a_paused_or_killed_server_answers_nothing(options, name):
    given = {flag.removeprefix("--"): value for flag, value in zip(options[::2], options[1::2], strict=True)}
    plan = read_plan(given, {"nodes": 4, "nemesis": "kill,pause"})
    deployment = Deployment(plan, name, PlainDisplay(Progress(), Console()), lambda _: nullcontext())

    async def main():
        async with deploy(deployment) as cluster:
            processes = cluster.capabilities(RealWorld(0), plan.system).processes
            for inject, heal in ((processes.pause, processes.resume), (processes.kill, processes.restart)):
                wait(lambda: all(map(answers, cluster.nodes)), "all servers answer")
                assert (await inject(WAYS)).reason is None
                assert [node.name for node in cluster.nodes if answers(node)] == []
                assert (await heal(WAYS)).reason is None

    asyncio.run(main())


@pytest.mark.parametrize("options", backends(slow_ones=("local", "docker", "compose")), indirect=True)
def test_clean_after_a_killed_harness(options, tmp_path, name):
    inventory = options[-2:] if "ssh" in options else []
    disks = ["--sync-delay", "0.001"] if inventory and not fuse_check.is_missing() else []
    process = begin(tmp_path, name, [*options, *disks], [("pause", 0.1, 50, ["n2", "n3"])], 60)
    wait(
        lambda: any((each["f"], each["type"]) == ("pause", "ok") for each in events(tmp_path, name)), "a pause", process
    )
    process.kill()
    finish(process)
    assert (command("clean", *inventory) if inventory else clean_run(name)) == 0


def service(machines, which):
    return ["--system", f"{system.__file__}:{which}", "--cluster=ssh", "--nodes=1", "--inventory", machines.inventory()]


@docker
def test_a_supervisor_ends_a_kill_and_its_service_is_reset(machines, tmp_path, name):
    before = machines.states()
    code, out, err = finish(begin(tmp_path, name, service(machines, "SUPERVISED"), [("kill", 0.1, 4.9, ["n1"])], 5))
    assert code in (0, 2), out + err
    assert "A supervisor restarted n1" in out + err
    history = RunFolder(history_file(tmp_path, name).parent).history()
    [kill] = injected_faults(event for event in history.events if event.process == "nemesis")
    assert kill.requested_ns < kill.release(0).earliest < kill.end.time  # the restart, and not when it was noticed
    log = history_file(tmp_path, name).parent / "nodes" / "n1" / "node.log"
    assert log.read_text() == "started with the run's settings\n" * 2
    assert machines.machines[0].run("cat /srv/settings; head -n 1 /srv/log") == "original\nearlier\n"
    assert machines.changes(before) == []


@docker
@slow
@pytest.mark.skipif(bool(fuse_check.is_missing()), reason="it needs faulty disks")
@pytest.mark.parametrize("which", ["SUPERVISED", "INIT_SCRIPT"])
def test_a_service_stays_down_after_a_stop_or_a_power_failure(machines, tmp_path, name, which):
    before, faults = machines.states(), [("terminate", 1, 3, ["n1"]), ("power", 15, 3, ["n1"])]
    code, out, err = finish(begin(tmp_path, name, service(machines, which), faults, 30))
    assert code == 0, out + err
    assert [served(during(events(tmp_path, name), kind)) for kind, *_ in faults] == [set(), set()]
    assert machines.changes(before) == []


@docker
def test_a_jump_host_is_used_and_verified(machines, tmp_path):
    jump, target = machines.machines[:2]
    (tmp_path / "config").write_text(
        f"Host gate\nHostName 127.0.0.1\nPort {jump.ssh_port}\n"
        f"Host db\nHostName {target.address}\nProxyJump plain@gate\n"
        f"Host *\nUser root\nIdentityFile {machines.key_path}\nUserKnownHostsFile {tmp_path}/known\n"
    )
    (tmp_path / "hosts.toml").write_text('ssh-config = "config"\nhost = [{ name = "db" }]\n')
    for key, code, message in ((jump.host_key, 0, "nothing"), (generate(), 3, f"port {jump.ssh_port} presents")):
        (tmp_path / "known").write_text(
            f"127.0.0.1 {public_text(key)}\n{target.address} {public_text(target.host_key)}"
        )
        actual, out, err = run(tmp_path, "clean", "--inventory", "hosts.toml")
        assert (actual, message in out + err) == (code, True), out + err


@docker
@slow
@pytest.mark.parametrize(("accident", "message"), [("restart", "was restarted"), ("pause", "has not responded")])
def test_a_lost_host_is_not_blamed_on_its_server(node_image, tmp_path, name, accident, message):
    with hosts(["n1"], node_image, tmp_path) as created:
        [machine] = created.machines
        entry = machine.entry(address=machine.address, port=22, **{"client-address": None})  # published ports change
        (tmp_path / "hosts.toml").write_text(f'key = "id"\n{entry}')
        options = ["--system", system.__file__, "--cluster", "ssh", "--inventory", "hosts.toml"]
        process = begin(tmp_path, name, options, [], 600)
        wait(lambda: lines(history_file(tmp_path, name)) > 300, "300 events", process)
        getattr(machine.container, accident)()
        code, out, err = finish(process)
    assert (code, f"Host n1 ({machine.address}) {message}" in err) == (2, True), out + err
