"""Reads the user's server executables (`--server` and `--upgrade-to`) and uploads them to the nodes."""

from __future__ import annotations

import asyncio
import gzip
import os
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from raftstorm.harness.errors import BadInput, ControlError
from raftstorm.harness.on_nodes.executables import NAME_FILE
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Version
from raftstorm.harness.plugins.system import Program, System, traits
from raftstorm.harness.shell.server import PROGRAMS, error_summary, run_checked
from raftstorm.harness.shell.upgrades import select_executable, version_directory
from raftstorm.results.storage.file_bytes import MIB, read_limited

_MAGIC_BYTES: Final = (b"\x7fELF", b"#!")
"""The first bytes of files that Linux can execute."""
MAX_PROGRAM_BYTES: Final = 2048 * MIB
UPLOAD_TIMEOUT_S: Final = 120.0
"""The timeout per node. An upload normally takes a second, but much longer on a busy machine."""


def check_accepts_binary(system: System, option: str = "--server") -> None:
    """Raises BadInput if the system's executable cannot be replaced."""
    program = traits(system).program
    if not isinstance(program, Program):
        hint = ': its `program` attribute must name the executable, as in program = "my-server"'
        if traits(system).source_directory and option == "--server":
            hint = " (give --node-source)"
        raise BadInput(f"--system {system.name} does not support {option}{hint}.")
    if "/" in program.command or not program.command:
        raise BadInput(f"For {option}, `program` must be a file name without a directory, not {program.command!r}.")


def read_program(path: str) -> bytes:
    """Reads the executable. Raises BadInput if it is unreadable or not a program."""
    try:
        program = read_limited(Path(path), MAX_PROGRAM_BYTES)
    except OSError as error:
        raise BadInput(f"The server {path} cannot be read: {error.strerror}.") from error
    if not program.startswith(_MAGIC_BYTES):
        raise BadInput(f"The server {path} is not a program: pass the executable itself, not an archive.")
    return program


async def upload(program: bytes, nodes: Sequence[Node], system: System, version: Version | None = None) -> None:
    """Uploads an executable to the front of each node's PATH, or else as one `version` of an upgrade.

    It takes one node at a time, since they share the bandwidth. Raises ControlError."""
    installed = traits(system).program
    assert installed is not None, "the system does not support --server"
    packed = await asyncio.to_thread(gzip.compress, program, 1)
    for node in nodes:
        folder = f"{node.layout.code}/{PROGRAMS}" if version is None else version_directory(node, version)
        path = shlex.quote(f"{folder}/{installed.command}")
        unpack = f"mkdir -p {shlex.quote(folder)} && gzip -d > {path} && chmod 755 {path}"
        result = await node.control.run(unpack, input=packed, timeout_s=UPLOAD_TIMEOUT_S)
        if result.exit_code != 0:
            raise ControlError(f"The server could not be uploaded to {node.name}: {error_summary(result)}")


async def upload_versions(
    old: bytes | None, new: bytes, paths: tuple[str | None, str | None], nodes: Sequence[Node], system: System
) -> None:
    """Prepares an upgrade. Without `old`, it starts from the installed executable. Raises ControlError."""
    installed = traits(system).program
    assert installed is not None, "the system does not support --upgrade-to"
    for version, program, path in zip((Version.OLD, Version.NEW), (old, new), paths, strict=True):
        if program is not None:
            await upload(program, nodes, system, version)
        for node in nodes:
            folder = shlex.quote(version_directory(node, version))
            name = os.fsencode(path or installed.command)
            await run_checked(node, "prepare the upgrade", f"mkdir -p {folder} && cat > {folder}/{NAME_FILE}", name)
    for node in nodes:
        await select_executable(node, installed.command, Version.OLD)


def required_packages(system: System, *, own_server: bool) -> Sequence[str]:
    """Returns the Debian packages that nodes need, without the server's package if the user supplies it."""
    if not own_server or (installed := traits(system).program) is None:
        return system.packages
    return [package for package in system.packages if package != installed.package]


def remaining_prerequisites(system: System, prerequisites: Mapping[str, str], *, own_server: bool) -> Mapping[str, str]:
    """Returns the prerequisites for existing hosts, without the server if the user supplies it."""
    if not own_server or (installed := traits(system).program) is None:
        return prerequisites
    return {name: test for name, test in prerequisites.items() if test != installed.test}
