"""Tells the user how to add a library to the Python environment that raftstorm runs in.

A plain `pip install` would often go elsewhere: pipx and uv give each tool an environment of its own, without pip.
"""

from __future__ import annotations

import shlex
import sys
from pathlib import Path


def install_command(package: str) -> str:
    prefix = Path(sys.prefix)
    settings = prefix / "pyvenv.cfg"
    if (prefix / "pipx_metadata.json").is_file():
        command = ["pipx", "inject", prefix.name]
    elif settings.is_file() and b"\nuv = " in settings.read_bytes():
        command = ["uv", "pip", "install", "--python", sys.executable]
    else:
        command = [sys.executable, "-m", "pip", "install"]
    return shlex.join([*command, "psycopg[binary]" if package == "psycopg" else package])


def missing_library_advice(error: BaseException) -> str:
    """Returns a sentence to append to the description of an error, or nothing if no library is missing."""
    if not isinstance(error, ModuleNotFoundError) or not error.name or "." in error.name:
        return ""
    command = install_command(error.name)
    return f". Add the library to raftstorm's own environment with `{command}` (its package may have another name)"
