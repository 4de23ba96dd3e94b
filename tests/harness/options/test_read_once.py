"""Each input file is opened only once, so it may be a pipe or change during a series of runs."""

from __future__ import annotations

import os
import socket
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from raftstorm.harness.backends.control.ssh_keys import generate, private_text, public_text
from tests.command import command

pytestmark = pytest.mark.usefixtures("in_tmp_path")
SCHEDULE = '[[fault]]\nat = 1\nfor = 1\nkind = "kill"\nnodes = ["{}"]\n'


@contextmanager
def pipe(text: str) -> Iterator[str]:
    """Returns the path of a closed pipe that contains the text."""
    reading, writing = os.pipe()
    os.write(writing, text.encode())
    os.close(writing)
    yield f"/dev/fd/{reading}"
    os.close(reading)


@contextmanager
def silent_port() -> Iterator[int]:
    """Reserves a local port without listening on it."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        yield taken.getsockname()[1]


@pytest.mark.heavy
def test_a_series_has_its_options_and_its_schedule_from_pipes(capsys: pytest.CaptureFixture[str]) -> None:
    options = 'cluster = "sim"\nworkload = ["register"]\nseed = 3\nruns = 2\nname = "s"\ntime-limit = 4\nrate = 40\n'
    with pipe(options) as experiment, pipe(SCHEDULE.format("n2")) as schedule:
        assert command("run", experiment, "--schedule", schedule) == 0
    for name in ("s-1", "s-2"):
        [fault] = tomllib.loads(Path(f"results/runs/{name}/schedule.toml").read_text())["fault"]
        assert (fault["kind"], fault["nodes"]) == ("kill", ["n2"])
        assert command("check", name) == 0
    capsys.readouterr()
    assert command("shrink", "s-2", "--jobs", "1") == 3
    assert "s-2 does not fail when repeated" in capsys.readouterr().err


@pytest.mark.parametrize("arguments", [("run", "--cluster", "ssh", "--name", "x"), ("clean",)], ids=["run", "clean"])
def test_hosts_come_from_a_pipe(arguments: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> None:
    """The run gets as far as connecting to the hosts."""
    key = Path("id").absolute()
    key.write_text(private_text(generate()))
    with ExitStack() as stack:
        port = stack.enter_context(silent_port())
        hosts = (
            f'key = "{key}"\n[[host]]\nname = "h1"\naddress = "127.0.0.1"\nport = {port}\n'
            f'host-key = "{public_text(generate())}"\n'
        )
        words = [*arguments, "--inventory", stack.enter_context(pipe(hosts))]
        if arguments[0] == "run":
            words += ["--schedule", stack.enter_context(pipe(SCHEDULE.format("h1")))]
        assert command(*words) == 3
    assert "Node h1 could not be controlled: " in capsys.readouterr().err
