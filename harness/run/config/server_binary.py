"""A server program of the user's own (`--server`): read once, brought to every node, and found there before any other
of that name."""

from __future__ import annotations

import asyncio
import gzip
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from raftstorm.harness.errors import BadInput, ControlError
from raftstorm.harness.node import Node
from raftstorm.harness.shell.server import PROGRAMS, last_words
from raftstorm.harness.system import System, traits

_BEGINNINGS: Final = (b"\x7fELF", b"#!")
"""Of what Linux can execute."""
UPLOAD_TIMEOUT_S: Final = 120.0
"""For each node: a second will do, but on a busy machine."""


def check_accepts_binary(system: System) -> None:
    """Raises BadInput."""
    if traits(system).program is None:
        hint = " (give --node-source)" if traits(system).source_directory else ""
        raise BadInput(f"--server brings the program that a node runs: --system {system.name} takes none{hint}.")


def read_program(path: str) -> bytes:
    """Raises BadInput."""
    try:
        program = Path(path).read_bytes()
    except OSError as error:
        raise BadInput(f"The server {path} cannot be read: {error.strerror}.") from error
    if not program.startswith(_BEGINNINGS):
        raise BadInput(f"The server {path} is not a program: give the executable itself, not an archive of it.")
    return program


async def upload(program: bytes, nodes: Sequence[Node], system: System) -> None:
    """To one node after another, as they share the way there. Raises ControlError."""
    installed = traits(system).program
    assert installed is not None, "an experiment with a server has a system that takes one"
    packed = await asyncio.to_thread(gzip.compress, program, 1)
    for node in nodes:
        folder = f"{node.layout.code}/{PROGRAMS}"
        path = shlex.quote(f"{folder}/{installed.command}")
        unpack = f"mkdir -p {shlex.quote(folder)} && gzip -d > {path} && chmod 755 {path}"
        brought = await node.control.run(unpack, input=packed, timeout_s=UPLOAD_TIMEOUT_S)
        if brought.exit_code != 0:
            raise ControlError(f"The server could not be brought to {node.name}: {last_words(brought)}")


def required_packages(system: System, *, own_server: bool) -> Sequence[str]:
    """Debian packages that a run's nodes need: none for a program that it brings."""
    if not own_server or (installed := traits(system).program) is None:
        return system.packages
    return [package for package in system.packages if package != installed.package]


def remaining_prerequisites(system: System, demands: Mapping[str, str], *, own_server: bool) -> Mapping[str, str]:
    """The same for nodes that were not made for the run: what they have to have."""
    if not own_server or (installed := traits(system).program) is None:
        return demands
    return {what: test for what, test in demands.items() if test != installed.test}
