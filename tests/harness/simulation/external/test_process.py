"""Adapters that break the protocol, crash, hang or leave processes behind."""

from __future__ import annotations

import os
import select
import shlex
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from raftstorm.harness.simulation.external.process import TIMEOUT_VARIABLE, AdapterCrashed, AdapterError, AdapterProcess
from tests.paths import ROOT

pytestmark = pytest.mark.processes

TICK = {"type": "tick", "node": 1}


def adapter(script: str, hello: str = '{"protocol":1,"name":"sh"}') -> str:
    return shlex.join(["sh", "-c", f"read line; echo '{hello}'; {script}"])


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("./missing", "Cannot start .* No such file"),
        ("'unclosed", "Cannot start .* No closing quotation"),
        ("", "Cannot start an empty"),
        ("README.md", r"did you mean \./README.md"),
        ("false", "exited before the handshake"),
        (adapter("", "starting"), "malformed handshake"),
        (adapter("", '{"protocol":2,"new":1}'), "does not speak version 1"),
        (adapter("", '{"protocol":1,"name":"x","features":["prevote"]}'), "Invalid enum value 'prevote'"),
        (adapter("", '{"protocol":1,"name":"x","features":["learners"]}'), "learners without membership"),
    ],
)
def test_failed_handshake(command: str, message: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)
    cpus = os.sched_getaffinity(0)
    with pytest.raises(AdapterError, match=message):
        AdapterProcess(command)
    assert os.sched_getaffinity(0) == cpus


@pytest.mark.parametrize(
    ("script", "message"),
    [
        (r"printf '\033[2J\377\n'", "malformed response"),
        ("""echo '{"output":[]}'""", "unknown field `output`"),
        ("""echo '{"error":"no such node"}'""", "reported an error"),
        (r"printf '{}\n{}\n'", "several lines"),
        ("cat /dev/zero", "more than 16 MiB"),
        ("exit 0", "exited without responding"),
        ("kill -9 $$", "exited without responding"),
    ],
)
def test_protocol_error_shows_the_last_exchange(script: str, message: str) -> None:
    with (
        closing(AdapterProcess(adapter(f"read line; {script}"))) as process,
        pytest.raises(AdapterError, match=message) as raised,
    ):
        process.request(TICK)
    assert 'request:  {"type":"tick","node":1}' in str(raised.value)
    assert "\x1b" not in str(raised.value)


def test_adapter_that_stops_reading_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(TIMEOUT_VARIABLE, "1")
    with closing(AdapterProcess(adapter("sleep 60"))) as process, pytest.raises(AdapterError, match="within 1 s"):
        process.request({**TICK, "data": bytes(1 << 20)})


def test_panic_is_quoted_after_a_flood_of_logs() -> None:
    script = "read line; seq 100000 >&2; echo panic: lost entry >&2; exit 2"
    with (
        closing(AdapterProcess(adapter(script))) as process,
        pytest.raises(AdapterCrashed, match='exit code 2, stderr "panic: lost entry"'),
    ):
        process.request(TICK)


def test_close_kills_grandchildren(tmp_path: Path) -> None:
    os.mkfifo(fifo := tmp_path / "held")
    with open(os.open(fifo, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as reader:
        with closing(AdapterProcess(adapter(f"exec 3>{fifo}; sleep 60 & read line; echo {{}}; wait"))) as process:
            process.request(TICK)
            assert reader.read(1) is None
        select.select([reader], [], [], 20)
        assert reader.read(1) == b""


def test_grandchildren_die_with_a_killed_simulator(tmp_path: Path) -> None:
    os.mkfifo(fifo := tmp_path / "held")
    command = adapter(f"exec 3>{fifo}; sleep 600 & read line; echo {{}}; wait")
    program = (
        f"import os, {AdapterProcess.__module__} as module\n"
        f"process = module.AdapterProcess({command!r}); process.request({TICK}); os.kill(os.getpid(), 9)"
    )
    with open(os.open(fifo, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as reader:
        assert subprocess.run([sys.executable, "-c", program], check=False).returncode == -9
        select.select([reader], [], [], 20)
        assert reader.read(1) == b""


def test_crash_is_detected_while_a_grandchild_keeps_stdout_open() -> None:
    with (
        closing(AdapterProcess(adapter("sleep 600 & read line; exit 7"))) as process,
        pytest.raises(AdapterCrashed, match="exit code 7"),
    ):
        process.request(TICK)
