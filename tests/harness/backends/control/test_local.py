"""Commands and files on local nodes."""

from __future__ import annotations

import asyncio
import gc
from pathlib import Path

import pytest

from raftstorm.harness.backends.control.local import LocalControl
from raftstorm.harness.backends.local.run_processes import run_processes
from raftstorm.harness.errors import ControlError

CONTROL = LocalControl("n1", {"RAFTSTORM_RUN": "/nowhere/of/the/test", "RAFTSTORM_NODE": "n1"})


@pytest.mark.processes
def test_commands() -> None:
    async def commands() -> None:
        assert await CONTROL.run("echo out; echo err >&2; exit 3") == (3, "out\n", "err\n")
        assert (await CONTROL.run("tr a-z A-Z", input=b"given")).stdout == "GIVEN"
        assert (await CONTROL.run("true", input=b"not read" * 100_000)).exit_code == 0
        assert (await CONTROL.run("echo $RAFTSTORM_NODE")).stdout == "n1\n"

    asyncio.run(commands())


@pytest.mark.processes
def test_timed_out_command_is_reported_and_killed() -> None:
    async def hangs() -> None:
        with pytest.raises(ControlError, match=r"Node n1 could not be controlled: `sleep 60.*` timed out after 0.2 s"):
            await CONTROL.run("sleep 60 & sleep 60", timeout_s=0.2)

    asyncio.run(hangs())
    assert list(run_processes("/nowhere/of/the/test")) == []


@pytest.mark.processes
def test_unread_input_logs_no_traceback(caplog):
    gc.collect()
    caplog.clear()
    with pytest.raises(ControlError):
        asyncio.run(CONTROL.run("sleep 60", input=bytes(1 << 20), timeout_s=0.2))
    gc.collect()
    assert caplog.messages == []


def test_files(tmp_path: Path) -> None:
    async def files() -> None:
        path = str(tmp_path / "file")
        await CONTROL.write_file(path, b"content", mode=0o600)
        assert await CONTROL.read_file(path) == b"content"
        with pytest.raises(ControlError, match=r"could not read .*/none: No such file"):
            await CONTROL.read_file(str(tmp_path / "none"))
        with pytest.raises(ControlError, match="could not write"):
            await CONTROL.write_file(str(tmp_path / "none" / "file"), b"")

    asyncio.run(files())
    assert [(path.name, path.stat().st_mode & 0o777) for path in tmp_path.iterdir()] == [("file", 0o600)]
