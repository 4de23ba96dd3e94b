"""Finds the logs of a run's nodes, sidecars and supporting services."""

from __future__ import annotations

from pathlib import Path

from raftstorm.results.storage.store import STACKS


def log_files(run: Path) -> dict[str, Path]:
    """Names each log after its node or service. A node's further logs are named like "n1/audit"."""
    files = (file for file in sorted(run.glob("nodes/*/*.log")) if file.is_file() and file.name != STACKS)
    return {file.parent.name + ("" if file.stem in ("node", "service") else f"/{file.stem}"): file for file in files}


def unchecked_logs(run: Path) -> dict[str, str]:
    """Returns the text of the logs that `RunFolder.logs` omits. They may explain a failure, but never are one."""
    return {
        name: file.read_text("utf-8", "replace") for name, file in log_files(run).items() if file.name != "node.log"
    }
