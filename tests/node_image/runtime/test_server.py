"""Startup and shutdown of a node process: exit codes and their log messages."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import socket
from pathlib import Path

import pytest

from raftstorm.node_image.runtime.config import BadConfig, read_config
from raftstorm.node_image.runtime.server import (
    EXIT_CANNOT_LISTEN,
    EXIT_CONFIG,
    EXIT_CORRUPT,
    EXIT_DISK,
    EXIT_INTERNAL_ERROR,
    exit_on_internal_error,
)
from tests.node_image.runtime.cluster import NodeProcess, one_node, until

FIRST_SEGMENT = "wal-0000000001"


def last_line(node: NodeProcess) -> str:
    return node.log.read_text().splitlines()[-1]


@pytest.mark.processes
def test_sigterm_shuts_down_cleanly(tmp_path: Path) -> None:
    with one_node(tmp_path) as alone:
        node = alone.leader()
        written = node.send("write", key="k", value=1)
        assert node.stop(signal.SIGTERM) == 0
        assert [node.trace_lines()[position]["event"] for position in (0, -1)] == ["start", "stop"]
        node.start()
        alone.leader()
        assert node.send("read", key="k")["value"] == 1
        assert [line["event"] for line in node.trace_lines()].count("start") == 2
        assert written["index"] > 0


def test_internal_error_stops_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    codes: list[int] = []
    monkeypatch.setattr(os, "_exit", codes.append)

    async def broken() -> None:
        exit_on_internal_error()
        asyncio.get_running_loop().call_soon([].pop)
        await asyncio.sleep(0)

    asyncio.run(broken())
    assert codes == [EXIT_INTERNAL_ERROR]


@pytest.mark.processes
def test_kill_9_loses_no_acknowledged_write(tmp_path: Path) -> None:
    with one_node(tmp_path) as alone:
        for value in range(3):
            node = alone.leader()
            assert node.send("write", key="k", value=value)["ok"]
            node.stop(signal.SIGKILL)
            node.start()
        assert alone.leader().send("read", key="k")["value"] == 2


@pytest.mark.processes
@pytest.mark.parametrize("stored", ["wal-", "snapshot"])
@pytest.mark.parametrize("ends", [False, True], ids=["a flipped bit", "an end too soon"])
def test_corrupt_log_or_snapshot(tmp_path: Path, stored: str, ends: bool) -> None:
    """The message names the file and the first unreliable byte."""
    with one_node(tmp_path, segment_bytes=1000, snapshot_every_entries=50) as alone:
        node = alone.leader()
        for value in range(80):
            assert node.send("write", key="k", value=value)["ok"]
        until(lambda: not (node.data / FIRST_SEGMENT).exists(), "a snapshot has replaced the oldest segment")
        node.stop(signal.SIGKILL)
        damaged = min(node.data.glob(f"{stored}*"))
        content = damaged.read_bytes()
        middle = len(content) // 2
        damaged.write_bytes(content[:middle] + (b"" if ends else bytes([content[middle] ^ 16]) + content[middle + 1 :]))
        node.start()
        assert node.wait() == EXIT_CORRUPT
        match = re.search(rf"{damaged} is damaged at byte (\d+): ", last_line(node))
        assert match is not None
        assert int(match[1]) <= middle


@pytest.mark.processes
def test_torn_tail_is_truncated_and_logged(tmp_path: Path) -> None:
    with one_node(tmp_path) as alone:
        node = alone.leader()
        assert node.send("write", key="k", value=1)["ok"]
        node.stop(signal.SIGKILL)
        segment = node.data / FIRST_SEGMENT
        whole = segment.stat().st_size
        segment.write_bytes(segment.read_bytes() + b"\xa7\x5c\x03\0")
        node.start()
        assert alone.leader().send("read", key="k")["value"] == 1
        assert f"truncated the torn tail of {FIRST_SEGMENT} at byte {whole}" in node.log.read_text()


@pytest.mark.processes
def test_a_full_disk(tmp_path: Path) -> None:
    """Writes to /dev/full fail as on a full disk."""
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / FIRST_SEGMENT).symlink_to("/dev/full")
    with one_node(tmp_path) as alone:
        [node] = alone.all
        assert node.wait() == EXIT_DISK
        assert "No space left on device" in last_line(node)


@pytest.mark.processes
def test_port_in_use(tmp_path: Path) -> None:
    with one_node(tmp_path) as alone:
        [node] = alone.all
        alone.leader()
        node.stop()
        with socket.create_server((node.host, node.port)):
            node.start()
            assert node.wait() == EXIT_CANNOT_LISTEN
        assert f"cannot listen on {node.host}:{node.port}" in last_line(node)


GOOD = {
    "node": "n1",
    "members": {"n1": "127.0.0.1:1"},
    "peer": "127.0.0.1:1",
    "client": "127.0.0.1:2",
    "data": "/nowhere",
}


@pytest.mark.parametrize(
    ("configuration", "reason"),
    [
        ("{", "is not JSON"),
        ("[]", "must be a JSON object"),
        (json.dumps({**GOOD, "node": "n2"}), "node 'n2' is not one of the members"),
        (json.dumps({key: value for key, value in GOOD.items() if key != "data"}), "is missing data"),
        (json.dumps({**GOOD, "peer": "7000"}), "'7000' is not an address of the form host:port"),
        (json.dumps({**GOOD, "bug": "never-sync"}), "unexpected keyword argument 'bug'"),
        (json.dumps({**GOOD, "members": []}), "members must be an object"),
        (json.dumps({**GOOD, "speed": 9}), "speed"),
        (json.dumps({**GOOD, "heartbeat_interval_s": 7}), "heartbeat_interval_s must be positive"),
        (json.dumps({**GOOD, "heartbeat_interval_s": "0.1"}), "is invalid"),
    ],
)
def test_invalid_configurations(tmp_path: Path, configuration: str, reason: str) -> None:
    (tmp_path / "n1.json").write_text(configuration)
    with pytest.raises(BadConfig, match=reason) as caught:
        read_config(tmp_path / "n1.json")
    assert "\n" not in str(caught.value)


@pytest.mark.processes
def test_missing_configuration(tmp_path: Path) -> None:
    with one_node(tmp_path) as alone:
        [node] = alone.all
        node.stop(signal.SIGKILL)
        (tmp_path / "n1.json").unlink()
        node.start()
        assert node.wait() == EXIT_CONFIG
        assert "n1.json: No such file or directory" in last_line(node)
