"""A process that a user's command leaves behind neither delays its result nor writes into it."""

import asyncio

import pytest

from raftstorm.harness.backends.control.local import LocalControl
from raftstorm.harness.shell.server import with_own_output

BACKGROUND = "mkfifo go done; (cat go; echo late; echo late >&2; : > done) & echo out; echo err >&2; exit 3"


@pytest.mark.processes
def test_a_command_ends_before_its_background_process(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    control = LocalControl("n1", {})
    assert asyncio.run(control.run(with_own_output(BACKGROUND))) == (3, "out\n", "err\n")
    assert asyncio.run(control.run(": > go; cat done; echo 42")) == (0, "42\n", "")
