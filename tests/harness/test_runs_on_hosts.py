"""Whole runs on hosts over SSH, as a user makes them; what is left behind; and lines that break in the middle."""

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

from raftstorm.harness.node.layout import CLIENT_PORT, PEER_PORT
from tests.command import command
from tests.harness.flows import End, Flow, flows_in
from tests.harness.own_server import check
from tests.harness.whole_runs import IMPATIENT, finish, lines, start, wait
from tests.hosts import SUDOER, Hosts, hosts

pytestmark = pytest.mark.docker


@pytest.fixture(scope="module")
def machines(node_image: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    with hosts(["h1", "h2", "h3"], node_image, tmp_path_factory.mktemp("hosts")) as made:
        yield made


def on(path: str, name: str, *arguments: str) -> list[str]:
    return ["run", "--cluster", "ssh", "--inventory", path, "--name", name, "--rate", "60", *arguments]


HELLO = f"""
import json, socket, sys, time
for address, source in json.loads(sys.argv[1]):
    socket.create_connection((address, {CLIENT_PORT}), 5, tuple(source)).recv(1)
    time.sleep(0.4)
"""
"""With time between them: where the machine is busy, the kernel may drop what comes at once for tcpdump."""


@dataclass
class Judged:
    """A run that was told to stop after somebody else had connected to two of its hosts: from the first, with a socket
    that looks like a server elsewhere (`elsewhere`), to the second; and from the first to itself (`itself`)."""

    code: int
    said: dict[str, Any]
    err: str
    folder: Path
    elsewhere: End
    itself: list[End]
    changes: list[str]
    """Of its hosts, afterwards."""


@pytest.fixture(scope="module")
def judged(machines: Hosts, tmp_path_factory: pytest.TempPathFactory) -> Judged:
    base = tmp_path_factory.mktemp("judged")
    first, second = machines.machines[:2]
    name = f"test-{uuid4().hex[:8]}"
    folder = base / "results" / "runs" / name
    before = machines.states()
    process = start(base, *on(machines.inventory(user=SUDOER), name, "--steered", "--tcpdump", "--json"))
    wait(lambda: lines(folder / "history.jsonl") > 400, "400 events", process)
    elsewhere, *itself = (End(first.address, port) for port in range(45678, 45683))
    hellos = [(second.address, elsewhere), *((first.address, end) for end in itself)]
    first.run(f"python3 -c {shlex.quote(HELLO)} {shlex.quote(json.dumps(hellos))}")
    assert command("do", "stop", "--results", str(folder.parent)) == 0
    code, out, err = finish(process)
    said = json.loads(out.strip().splitlines()[-1])
    return Judged(code, said, err, folder, elsewhere, itself, machines.changes(before))


def test_a_run_ends_judged_and_leaves_nothing_on_its_hosts(judged: Judged) -> None:
    said, folder = judged.said, judged.folder
    assert (judged.code, said["verdict"], said["anomalies"]) == (0, "valid", []), judged.err
    assert said["operations"]["ok"] > 100
    assert [node["name"] for node in json.loads((folder / "run.json").read_text())["nodes"]] == ["h1", "h2", "h3"]
    assert (folder / "nodes" / "h3" / "trace.jsonl").stat().st_size > 0
    assert judged.changes == []


def test_traffic_is_the_servers_own(machines: Hosts, judged: Judged) -> None:
    """A host talks to others beside: what it says to a server elsewhere, which has the same port, is not kept; what
    anybody says to its own is, also from the host itself."""
    flows = {machine.name: flows_in(judged.folder / "nodes" / machine.name) for machine in machines.machines}
    servers = {End(machine.address, port) for machine in machines.machines for port in (CLIENT_PORT, PEER_PORT)}
    assert all(servers & {*flow} for kept in flows.values() for flow in kept)
    own = End(machines.machines[0].address, CLIENT_PORT)
    seen = [{Flow(end, own), Flow(own, end)} <= flows["h1"].keys() for end in judged.itself]
    assert any(seen), "the kernel may drop packets of some where the machine is busy"
    assert judged.elsewhere not in {end for flow in flows["h1"] for end in flow}
    assert judged.elsewhere in {end for flow in flows["h2"] for end in flow}


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed here (Debian: etcd-server)")
def test_a_server_of_ones_own(machines: Hosts, tmp_path: Path, name: str) -> None:
    """tests/harness/run/config/test_server_binary.py has them elsewhere."""
    check(tmp_path, ["--cluster", "ssh", "--inventory", machines.inventory(), "--name", name])


def test_a_host_without_tcpdump_is_told_before_anything_is_made(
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


def test_a_line_that_is_cut_is_trouble_and_no_finding(
    machines: Hosts, tmp_path: Path, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """The host's SSH daemon ends in the middle, and comes back only when the run is over."""
    before, path, machine = machines.states(), machines.inventory(), machines.machines[1]
    folder = tmp_path / "results" / "runs" / name
    process = start(tmp_path, *on(path, name, "--time-limit", "6", "--nemesis", "kill", "--json"), program=IMPATIENT)
    try:
        wait(lambda: lines(folder / "history.jsonl") > 200, "200 events", process)
        machine.run("pkill -x sshd")
        code, out, err = finish(process)
    finally:
        machine.run("/usr/sbin/sshd")
    said = json.loads(out.strip().splitlines()[-1])
    assert (code, said["verdict"], said["anomalies"]) == (2, "unknown", []), err
    assert "h2 could not be controlled" in json.loads((folder / "run.json").read_text())["trouble"]
    assert said["operations"]["total"] > 100
    assert "not everything could be removed: " in err
    assert f"`raftstorm clean --inventory {path}` removes the rest" in err
    code = command("clean", "--inventory", path)
    out, err = capsys.readouterr()
    assert (code, out.partition(" the run ")[0]) == (0, "removed from h2"), err
    assert machines.changes(before) == []
