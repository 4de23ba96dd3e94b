"""Locates and archives node_image/, which every backend deploys for its start scripts and its faulty disk.

A team's copy has only the server. The tools that test it always come from the installation.
"""

from __future__ import annotations

import io
import tarfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from raftstorm.harness.errors import BadInput, CannotRun

ENTRY: Final = "runtime/__main__.py"
"""The file that identifies a directory as the node's source tree."""
BUG_CATALOG: Final = "bugs.py"
TOOLS: Final = (BUG_CATALOG, "injected_bugs", "disk", "bin", "Dockerfile")
"""The entries of node_image/ that are not part of the server."""
SERVER_DOCKERFILE: Final = "Dockerfile.server"
"""What a copy gets as its Dockerfile."""


def shipped_source() -> Path:
    """Returns the installed node_image directory. Raises CannotRun."""
    source = Path(__file__).parents[3] / "node_image"  # an import would find the copy that the simulator has loaded
    if not source.is_dir():
        raise CannotRun("The bundled node's sources are missing from this installation: reinstall raftstorm.")
    return source


def node_files(root: Path) -> dict[str, bytes]:
    """Reads a node's Python files, by relative path. Raises BadInput if `root` is not a node's source tree."""
    if not (root / ENTRY).is_file():
        inner = root / "node_image"
        hint = f"; did you mean {inner}?" if (inner / ENTRY).is_file() else "."
        raise BadInput(f"{root} does not hold a node's sources: there is no {ENTRY} in it{hint}")
    return python_files(root)


def deployed_files(root: Path) -> dict[str, bytes]:
    """Reads a node's Python files, together with the tools that it lacks. Raises BadInput."""
    installed = python_files(shipped_source())
    tools = {path: content for path, content in installed.items() if path.partition("/")[0] in TOOLS}
    return {**tools, **node_files(root)}


def has_bug_setting(root: Path) -> bool:
    """Returns True for a copy from release 0.17 or earlier, which injects the bug that its configuration names."""
    return (root / "variants.py").is_file()


def python_files(root: Path) -> dict[str, bytes]:
    """Reads the Python files under `root`, by relative path."""
    return {path.relative_to(root).as_posix(): path.read_bytes() for path in _python_paths(root)}


def _python_paths(root: Path) -> Iterator[Path]:
    for path in sorted(root.rglob("*.py")):
        if not any(part.startswith((".", "__pycache__")) for part in path.relative_to(root).parts):
            yield path


def pack(contents: Mapping[str, bytes], *, executable: str | tuple[str, ...] = "") -> bytes:
    """Builds a reproducible tar archive from paths and contents. Files under `executable` get the execute bit."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as archive:
        for path, content in sorted(contents.items()):
            entry = tarfile.TarInfo(path)
            entry.size = len(content)
            entry.mode = 0o755 if executable and path.startswith(executable) else 0o644
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()
