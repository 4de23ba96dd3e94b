"""Complete runs on SSH hosts, their cleanup, and connections that break during a run."""

from __future__ import annotations

import json
import shlex
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

from raftstorm.harness.plugins.node.layout import CLIENT_PORT, PEER_PORT
from tests.command import command
from tests.end_to_end.pcap import End, Flow, flows_in
from tests.end_to_end.processes import SHORT_HEAL_DEADLINE, finish, lines, run_extended, start, wait
from tests.end_to_end.server_binary import check
from tests.hosts import SUDOER, Hosts, hosts

pytestmark = pytest.mark.docker


@pytest.fixture(scope="module")
def machines(node_image: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    with hosts(["h1", "h2", "h3"], node_image, tmp_path_factory.mktemp("hosts")) as created:
        yield created


def on(path: str, name: str, *arguments: str) -> list[str]:
    return ["run", "--cluster", "ssh", "--inventory", path, "--name", name, "--rate", "60", *arguments]


HELLO = f"""
import json, socket, sys, time
for address, source in json.loads(sys.argv[1]):
    socket.create_connection((address, {CLIENT_PORT}), 5, tuple(source)).recv(1)
    time.sleep(0.4)
"""
"""Sent with pauses, because on a busy machine tcpdump may miss a burst."""


@dataclass
class FinishedRun:
    """A finished run, during which the first host opened two extra connections: from a server port to the second host
    (`elsewhere`), and to itself (`itself`).
    """

    code: int
    output: dict[str, Any]
    err: str
    folder: Path
    elsewhere: End
    itself: list[End]
    changes: list[str]
    """What the run left changed on its hosts."""


@pytest.fixture(scope="module")
def finished_run(machines: Hosts, tmp_path_factory: pytest.TempPathFactory) -> FinishedRun:
    base = tmp_path_factory.mktemp("result")
    first, second = machines.machines[:2]
    name = f"test-{uuid4().hex[:8]}"
    folder = base / "results" / "runs" / name
    before = machines.states()
    process = start(base, *on(machines.inventory(user=SUDOER), name, "--interactive", "--tcpdump", "--json"))
    wait(lambda: lines(folder / "history.jsonl") > 400, "400 events", process)
    elsewhere, *itself = (End(first.address, port) for port in range(45678, 45683))
    hellos = [(second.address, elsewhere), *((first.address, end) for end in itself)]
    first.run(f"python3 -c {shlex.quote(HELLO)} {shlex.quote(json.dumps(hellos))}")
    assert command("do", "stop", "--results", str(folder.parent)) == 0
    code, out, err = finish(process)
    output = json.loads(out.strip().splitlines()[-1])
    return FinishedRun(code, output, err, folder, elsewhere, itself, machines.changes(before))


def test_run_is_checked_and_leaves_nothing_behind(finished_run: FinishedRun) -> None:
    output, folder = finished_run.output, finished_run.folder
    assert (finished_run.code, output["verdict"], output["anomalies"]) == (0, "valid", []), finished_run.err
    assert output["operations"]["ok"] > 100
    assert [node["name"] for node in json.loads((folder / "run.json").read_text())["nodes"]] == ["h1", "h2", "h3"]
    assert (folder / "nodes" / "h3" / "trace.jsonl").stat().st_size > 0
    assert finished_run.changes == []


@pytest.mark.slow
def test_tcpdump_captures_only_the_servers_traffic(machines: Hosts, finished_run: FinishedRun) -> None:
    """Traffic to a foreign server on the same port is excluded.

    All traffic to the node's own server is included, even from its own host.
    """
    flows = {machine.name: flows_in(finished_run.folder / "nodes" / machine.name) for machine in machines.machines}
    servers = {End(machine.address, port) for machine in machines.machines for port in (CLIENT_PORT, PEER_PORT)}
    assert all(servers & {*flow} for kept in flows.values() for flow in kept)
    own = End(machines.machines[0].address, CLIENT_PORT)
    seen = [{Flow(end, own), Flow(own, end)} <= flows["h1"].keys() for end in finished_run.itself]
    assert any(seen), "the kernel may drop packets of some where the machine is busy"
    assert finished_run.elsewhere not in {end for flow in flows["h1"] for end in flow}
    assert finished_run.elsewhere in {end for flow in flows["h2"] for end in flow}


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed here (Debian: etcd-server)")
def test_custom_server_binary(machines: Hosts, tmp_path: Path, name: str) -> None:
    check(tmp_path, ["--cluster", "ssh", "--inventory", machines.inventory(), "--name", name])


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed here (Debian: etcd-server)")
def test_rolling_upgrade(machines: Hosts, tmp_path: Path, name: str) -> None:
    for copy in ("old", "new"):
        shutil.copy(shutil.which("etcd"), tmp_path / copy)
    options = ["--system=etcd", "--server=old", "--upgrade-to=new", "--nemesis=upgrade", "--time-limit=15", "--json"]
    before = machines.states()
    code, out, err = run_extended(tmp_path, *on(machines.inventory(), name, *options))
    assert code == 0, out + err
    assert [row["effective"] for row in json.loads(out.strip().splitlines()[-1])["faults"]] == [3]
    assert machines.changes(before) == []


def test_missing_tcpdump_is_reported_before_deployment(
    machines: Hosts, tmp_path: Path, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    machine = machines.machines[1]
    machine.run("mv /usr/bin/tcpdump /opt")
    try:
        code = command(*on(machines.inventory(), name, "--tcpdump"), "--results", str(tmp_path))
    finally:
        machine.run("mv /opt/tcpdump /usr/bin")
    err = capsys.readouterr().err
    assert (code, err.splitlines()[-1]) == (3, "raftstorm: Host h2 (127.0.0.1) cannot run a node: it lacks tcpdump.")


@pytest.mark.slow
def test_a_crash_is_reported_with_its_signal(machines: Hosts, tmp_path: Path, name: str) -> None:
    process = start(tmp_path, *on(machines.inventory(), name, "--nemesis", "none", "--time-limit", "600", "--json"))
    wait(lambda: lines(tmp_path / "results" / "runs" / name / "history.jsonl") > 20, "20 events", process)
    machines.machines[1].run("kill -ABRT $(cut -d' ' -f1 $(find /run /var /dev/shm /home /opt -name server.pid))")
    code, out, err = finish(process)
    [anomaly] = json.loads(out.splitlines()[-1])["anomalies"]
    assert (code, "h2 was terminated by signal 6 (SIGABRT)" in anomaly["text"]) == (1, True), err


@pytest.mark.slow
def test_lost_ssh_connection_is_a_harness_error(
    machines: Hosts, tmp_path: Path, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """The host's sshd stops during the run, and returns only afterwards."""
    before, path, machine = machines.states(), machines.inventory(), machines.machines[1]
    folder = tmp_path / "results" / "runs" / name
    process = start(
        tmp_path, *on(path, name, "--time-limit", "6", "--nemesis", "kill", "--json"), program=SHORT_HEAL_DEADLINE
    )
    try:
        wait(lambda: lines(folder / "history.jsonl") > 200, "200 events", process)
        machine.run("pkill -x sshd")
        code, out, err = finish(process)
    finally:
        machine.run("/usr/sbin/sshd")
    output = json.loads(out.strip().splitlines()[-1])
    assert (code, output["verdict"], output["anomalies"]) == (2, "unknown", []), err
    assert "h2 could not be controlled" in json.loads((folder / "run.json").read_text())["trouble"]
    assert output["operations"]["total"] > 100
    assert "not everything could be removed: " in err
    assert f"`raftstorm clean --inventory {path}` removes the rest" in err
    code = command("clean", "--inventory", path)
    out, err = capsys.readouterr()
    assert (code, out.partition(" the run ")[0]) == (0, "removed from h2"), err
    assert machines.changes(before) == []
