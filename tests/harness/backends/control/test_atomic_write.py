"""Uploads replace a file completely or not at all."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from raftstorm.harness.shell.execution import atomic_write_command


@pytest.mark.processes
@pytest.mark.parametrize(("arrives", "there"), [(b"new!", b"new!"), (b"new", b"old"), (b"", b"old")])
def test_partial_upload_is_discarded(tmp_path: Path, arrives: bytes, there: bytes) -> None:
    """This happens when the harness is killed during an upload."""
    file = tmp_path / "a file's name"
    file.write_bytes(b"old")
    done = subprocess.run(["sh", "-c", atomic_write_command(str(file), len(b"new!"), mode=0o600)], input=arrives)
    assert (done.returncode == 0) == (there == b"new!")
    assert file.read_bytes() == there
