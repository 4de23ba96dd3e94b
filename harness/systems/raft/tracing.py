"""What a node needs to run under coverage.py (node_tracer.py)."""

from __future__ import annotations

from importlib.resources import files
from pathlib import Path
from typing import Final

from raftstorm.harness.plugins.node.layout import ARCS_FILE, Layout
from raftstorm.harness.systems.raft import node_tracer

DIRECTORY: Final = ".tracing"
"""It is inside the node's package, so installing a node removes it."""


def tracer_files() -> dict[str, bytes]:
    """Returns the files by their paths in the node's package."""
    modules = [each for each in files("coverage").iterdir() if each.name.endswith((".py", ".so"))]
    contents = {f"{DIRECTORY}/coverage/{each.name}": each.read_bytes() for each in modules}
    return contents | {f"{DIRECTORY}/sitecustomize.py": Path(node_tracer.__file__).read_bytes()}


def tracer_environment(layout: Layout, package: str) -> dict[str, str]:
    return {
        "PYTHONPATH": f"{layout.code}/{package}/{DIRECTORY}",
        node_tracer.LOG_VARIABLE: f"{layout.logs}/{ARCS_FILE}",
    }
