"""Passes the nightly summary to the user's notification command."""

from __future__ import annotations

import subprocess
from typing import Final

TIMEOUT_S: Final = 60


def notify(command: str, summary: str) -> str | None:
    """Runs the command with the summary on stdin. Returns a warning if it fails, which does not affect the verdict."""
    try:
        process = subprocess.run(command, shell=True, input=summary.encode(), capture_output=True, timeout=TIMEOUT_S)
    except subprocess.TimeoutExpired:
        return f"notify: {command!r} timed out after {TIMEOUT_S} s"
    except OSError as error:
        return f"notify: {command!r} could not be started: {error.strerror}"
    if process.returncode:
        lines = process.stderr.decode("utf-8", "replace").strip().splitlines()
        return f"notify: {command!r} exited with code {process.returncode}" + (f": {lines[-1]}" if lines else "")
    return None
