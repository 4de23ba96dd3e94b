"""Installing and starting the bundled node over a fake control connection."""

from __future__ import annotations

import io
import json
import tarfile
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import pytest

from raftstorm.harness.errors import BadInput, ControlError
from raftstorm.harness.plugins.node import CommandResult, Node
from raftstorm.harness.plugins.node.bundle import node_files, shipped_source
from raftstorm.harness.plugins.node.layout import IMAGE, Layout, under
from raftstorm.harness.plugins.system import Bug
from raftstorm.harness.systems.raft import SYSTEM
from raftstorm.harness.systems.raft.system import read_bugs
from raftstorm.harness.world.virtual import VirtualWorld
from tests.fake_agent import Launcher

DONE = CommandResult(0, "", "")


class FakeControl(Launcher):
    def __init__(self, finished: CommandResult = DONE, pid: int | None = 17) -> None:
        super().__init__(pid)
        self.finished = finished
        self.commands: list[tuple[str, bytes]] = []

    async def run(self, command: str, *, input: bytes = b"", timeout_s: float = 10.0) -> CommandResult:
        self.commands.append((command, input))
        return self.finished

    async def read_file(self, path: str) -> bytes:
        raise NotImplementedError

    async def write_file(self, path: str, data: bytes, *, mode: int = 0o644) -> None:
        raise NotImplementedError


def node(name: str, control: FakeControl, layout: Layout = IMAGE) -> Node:
    return Node(
        name=name,
        host="127.0.0.1",
        port=8000,
        peer_address=f"10.0.0.{name[1:]}:7000",
        control=control,
        layout=layout,
    )


def run(coroutine: Coroutine[Any, Any, Any]) -> Any:
    return VirtualWorld().run(coroutine)


def unpacked(archive: bytes) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {member.name: tar.extractfile(member).read() for member in tar}  # type: ignore[union-attr]


def test_install_brings_a_configuration_to_every_node() -> None:
    controls = [FakeControl(), FakeControl()]
    nodes = [node(f"n{number}", control) for number, control in enumerate(controls, start=1)]
    run(SYSTEM.install(nodes, {"bug": "ack-before-sync", "config": {"election_timeout_s": 1.0}}))
    [(command, archive)] = controls[1].commands
    assert command == "tar -x -C /"
    files = unpacked(archive)
    assert list(files) == ["etc/raftstorm/node.json"]
    assert json.loads(files["etc/raftstorm/node.json"]) == {
        "node": "n2",
        "members": {"n1": "10.0.0.1:7000", "n2": "10.0.0.2:7000"},
        "client": "0.0.0.0:8000",
        "peer": "0.0.0.0:7000",
        "data": "/var/lib/raftstorm",
        "trace": "/var/log/raftstorm/trace.jsonl",
        "election_timeout_s": 1.0,
    }
    run(SYSTEM.start(nodes[1]))
    assert controls[1].starts[0].command[-5:-2] == ["-m", "node_image.injected_bugs", "ack-before-sync"]


def test_paths_follow_the_layout() -> None:
    control = FakeControl(CommandResult(0, "17\n", ""))
    layout = under("/tmp/a b/n1", listen="127.0.0.1", client_port=8101, peer_port=7101, python="/opt/python")
    apart = node("n1", control, layout)
    run(SYSTEM.install([apart], {}))
    [(_, archive)] = control.commands
    [(path, content)] = unpacked(archive).items()
    configuration = json.loads(content)
    assert path == "tmp/a b/n1/config/node.json"
    assert configuration["client"] == "127.0.0.1:8101"
    assert configuration["peer"] == "127.0.0.1:7101"
    assert configuration["members"] == {"n1": "10.0.0.1:7000"}
    assert configuration["data"] == "/tmp/a b/n1/data"
    run(SYSTEM.start(apart))
    [start] = control.starts
    assert start.parent == ["/opt/python", "-S", "-I", "/tmp/a b/n1/tools/node-parent"]
    assert (start.state, start.directory, start.programs) == (layout.state, layout.code, f"{layout.code}/programs")
    assert start.command[-5:] == ["/opt/python", "-m", "node_image.runtime", "--config", "/tmp/a b/n1/config/node.json"]
    assert dict(SYSTEM.log_files(apart)) == {
        "node.log": "/tmp/a b/n1/logs/node.log",
        "trace.jsonl": "/tmp/a b/n1/logs/trace.jsonl",
    }


@pytest.fixture
def changed(tmp_path: Path) -> Path:
    """The directory of a modified node."""
    (tmp_path / "runtime" / "__pycache__").mkdir(parents=True)
    (tmp_path / "runtime" / "__main__.py").write_text("print('changed')\n")
    (tmp_path / "runtime" / "__pycache__" / "old.py").write_text("")
    (tmp_path / "notes.txt").write_text("")
    return tmp_path


def test_node_source_replaces_the_installed_code(changed: Path) -> None:
    control = FakeControl()
    run(SYSTEM.install([node("n1", control)], {"source": str(changed)}))
    [(command, archive), (compilation, _)] = control.commands
    assert command == "rm -rf /opt/raftstorm/node_image && tar -x -C /"
    assert compilation == "python3 -m compileall -qq /opt/raftstorm/node_image"
    files = {path.removeprefix("opt/raftstorm/node_image/"): content for path, content in unpacked(archive).items()}
    assert {path.partition("/")[0] for path in files} == {"etc", "runtime", "disk", "bugs.py", "injected_bugs"}
    assert [content for path, content in files.items() if path.startswith("runtime/")] == [b"print('changed')\n"]


def test_a_copy_from_an_earlier_release_gets_its_bug_as_a_setting(changed: Path) -> None:
    (changed / "variants.py").write_text("")
    control = FakeControl()
    old = node("n1", control)
    run(SYSTEM.install([old], {"source": str(changed), "bug": "never-sync"}))
    run(SYSTEM.start(old))
    assert json.loads(unpacked(control.commands[0][1])["etc/raftstorm/node.json"])["bug"] == "never-sync"
    assert control.starts[0].command[-4:-2] == ["-m", "node_image.runtime"]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"bug": "ack-before-snyc"}, r"no bug named 'ack-before-snyc': did you mean 'ack-before-sync'\?"),
        ({"bug": "zzz"}, r"there are: accept-torn-record, ack-before-sync"),
        ({"source": "/nonexistent"}, r"/nonexistent does not hold a node's sources: there is no runtime/__main__\.py"),
        ({"source": str(shipped_source().parent)}, r"did you mean .*node_image\?"),
    ],
)
def test_invalid_options(options: dict[str, Any], message: str) -> None:
    control = FakeControl()
    with pytest.raises(BadInput, match=message):
        run(SYSTEM.install([node("n1", control)], options))
    assert control.commands == []


def test_bugs_are_those_of_the_source_in_use(changed: Path) -> None:
    shipped = SYSTEM.bugs({})
    assert shipped["ack-before-sync"].group == "log"
    assert shipped["wall-clock-lease"].found_by == {"nemesis": "clock,partition", "read-mode": "lease"}
    assert shipped["cut-at-every-append"].simulator_only is not None
    assert read_bugs(changed) == shipped
    (changed / "bugs.py").write_text(
        "from __future__ import annotations\nfrom dataclasses import dataclass\n\n"
        "@dataclass\nclass Bug:\n    description: str\n\nBUGS = {'own': Bug('of its own')}\n"
    )
    assert SYSTEM.bugs({"source": str(changed)}) == {"own": Bug(name="own", description="of its own")}
    SYSTEM.check({"source": str(changed), "bug": "own"})
    (changed / "bugs.py").write_text("BUGS = 1 / 0\n")
    with pytest.raises(BadInput, match="ZeroDivisionError"):
        read_bugs(changed)


def test_sources_are_python_files_alone(changed: Path) -> None:
    assert list(node_files(changed)) == ["runtime/__main__.py"]


@pytest.mark.parametrize("pid", [17, None])
def test_pid(pid: int | None) -> None:
    assert run(SYSTEM.pid(node("n1", FakeControl(pid=pid)))) == pid


def test_start() -> None:
    control = FakeControl()
    assert run(SYSTEM.start(node("n1", control))) == 17
    [(_, start, log, port, _, _, rest)] = control.starts
    assert (start, log, port) == ("/run/raftstorm", "/var/log/raftstorm/node.log", 8000)
    assert "LD_PRELOAD=/usr/local/lib/raftstorm/libfaketime.so.1" in rest
    assert rest[-5:] == ["python3", "-m", "node_image.runtime", "--config", "/etc/raftstorm/node.json"]


def test_a_clock_that_drifts_does_so_from_the_start() -> None:
    control = FakeControl(CommandResult(0, "17\n", ""))
    run(SYSTEM.start(node("n1", control, Layout(clock_rate=0.95))))
    [start] = control.starts
    assert "FAKETIME=+0 x0.950000" in start.command
    assert "FAKETIME_DONT_FAKE_MONOTONIC=1" not in start.command


def test_an_immediate_exit_is_reported_with_its_output() -> None:
    control = FakeControl(pid=None)
    with pytest.raises(ControlError, match="n3 exited immediately after starting: starting / the configuration is not"):
        run(SYSTEM.start(node("n3", control)))


def test_a_failing_command_names_the_node() -> None:
    with pytest.raises(ControlError, match="Could not install the node on n1: tar: no space"):
        run(SYSTEM.install([node("n1", FakeControl(CommandResult(2, "", "tar: no space\n")))], {}))
