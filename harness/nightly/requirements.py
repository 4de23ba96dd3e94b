"""Checks a cell's `requires`: shell commands that show whether the programs it needs are present.

Only a requirement that the cell states can skip it. Any other missing program remains an error, so that a broken setup
does not pass.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from raftstorm.results.nightly.artifacts import portable_path
from raftstorm.results.storage.untrusted_values import plain

TIMEOUT_S: Final = 60.0
_SHELL_PREFIX: Final = re.compile(r"^/bin/sh: (?:(?:line )?\d+: )?")


class Requirements:
    """Runs each distinct command once, in the directory of the configuration."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._results: dict[str, tuple[bool, str]] = {}

    def unmet(self, requires: Mapping[str, str]) -> str | None:
        """Returns why a command fails or does not print its version, or None if all requirements are met."""
        for command, version in requires.items():
            if command not in self._results:
                self._results[command] = _run(command, self._folder)
            succeeded, output = self._results[command]
            lines = output.strip().splitlines() or ["no output"]
            if not succeeded:
                errors = [line for line in lines if "error" in line.lower()]  # Docker ends with a hint about --help
                error = _SHELL_PREFIX.sub("", (errors or lines)[-1])
                folder = portable_path(self._folder.absolute())
                where = "" if folder == Path() else f" in {folder}"
                return f"`{command}` failed{where}: {plain(error, 200)}"
            if not _mentions(output, version):
                return f"needs {version}, but `{command}` printed: {plain(lines[0], 200)}"
        return None


def _mentions(output: str, version: str) -> bool:
    """Compares whole numbers: 2.12 matches v2.12.1, but neither 2.120 nor 1.2.12."""
    return not version or re.search(rf"(?<!\d)(?<!\d\.){re.escape(version)}(?!\d)", output) is not None


def _run(command: str, folder: Path) -> tuple[bool, str]:
    # Client libraries must be installed for raftstorm's own interpreter, even if its environment is not activated.
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ.get("PATH", os.defpath)])
    try:
        process = subprocess.run(
            command,
            shell=True,
            cwd=folder,
            env={**os.environ, "PATH": path},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return False, f"timed out after {TIMEOUT_S:.0f} s"
    except (OSError, ValueError) as error:
        return False, str(error)
    return process.returncode == 0, process.stdout.decode("utf-8", "replace")
