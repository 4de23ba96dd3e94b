"""The notification command."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftstorm.harness.cli.nightly import notify

pytestmark = pytest.mark.processes


def test_command_receives_the_summary(tmp_path: Path) -> None:
    assert notify(f"cat > {tmp_path}/message", "No failures") is None
    assert (tmp_path / "message").read_text() == "No failures"


def test_failing_command_gives_a_warning() -> None:
    command = "echo no such address >&2; exit 7"
    assert notify(command, "") == f"notify: {command!r} exited with code 7: no such address"
