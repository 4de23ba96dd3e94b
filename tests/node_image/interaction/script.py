"""Runs golden scripts of commands and their expected output.

    # A comment.
    add-nodes 3
    ----
    ok

    timeout n1
    ----
      n1 is pre-candidate in term 0

Each command is one line. Its output follows `----` and ends at the next empty line. Lines that start with # are
comments.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from tests.node_image.interaction.interpreter import COMMANDS, Interpreter

FOLDER: Final = Path(__file__).parent
SEPARATOR: Final = "----"


def scripts() -> list[Path]:
    return sorted(FOLDER.glob("*.txt"))


def run_script(text: str) -> str:
    """Returns the script with its current output. Raises ValueError for an unknown command."""
    interpreter = Interpreter()
    output: list[str] = []
    lines = text.split("\n")
    at = 0
    while at < len(lines):
        line = lines[at]
        output.append(line)
        at += 1
        if not line or line.startswith("#"):
            continue
        if line.split()[0] not in COMMANDS:
            raise ValueError(f"line {at}: unknown command {line.split()[0]}")
        output += [SEPARATOR, *interpreter.run(line).splitlines()]
        if at < len(lines) and lines[at] == SEPARATOR:
            while at < len(lines) and lines[at]:
                at += 1
    return "\n".join(output)
