"""Parses aliases.txt. Every command does this at start-up, which is why the format is simpler than TOML."""

from __future__ import annotations

from pathlib import Path


def _read_sections() -> dict[str, dict[str, str]]:
    sections: dict[str, dict[str, str]] = {}
    for line in Path(__file__).with_name("aliases.txt").read_text("utf-8").splitlines():
        if line.startswith("["):
            section = sections.setdefault(line[1:-1], {})
        elif line and not line.startswith("#"):
            old, new = line.split()
            section[old] = new
    return sections


ALIASES = _read_sections()
"""Maps a current module to the earlier names in it and their targets."""
MOVED = ALIASES.pop("modules")
TOP_LEVEL = ALIASES.pop("top-level modules")


def current_module(name: str) -> str:
    """Returns the current full name of a module, given its name in any release."""
    name = name.removeprefix("raftstorm.") if name.startswith("raftstorm.") else _resolve_top_level(name)
    return f"raftstorm.{MOVED.get(name, name)}"


def _resolve_top_level(name: str) -> str:
    """Replaces the longest prefix that moved when the packages became part of `raftstorm`."""
    prefix = name
    while prefix and prefix not in TOP_LEVEL:
        prefix = prefix.rpartition(".")[0]
    return TOP_LEVEL.get(prefix, "") + name.removeprefix(prefix)
