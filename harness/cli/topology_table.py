"""The table of a cluster's nodes and other services that `init` and `doctor` print."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftstorm.harness.plugins.topology import Topology, TopologyNode
from raftstorm.results.storage.untrusted_values import plain

GUESS_ADVICE: Final = "Guesses are checked when the stack starts. To settle one, use client_ports or --services."


def format_topology(topology: Topology, others: Mapping[str, str], advice: str = GUESS_ADVICE) -> str:
    """Lists the nodes, followed by `others`, the result of `Backend.other_services`."""
    rows = [("name", "role", "client port", "faults"), *map(_row, topology)]
    rows += [(name, "-", "-", f"no: {reason}") for name, reason in others.items()]
    widths = [max(len(row[column]) for row in rows) for column in range(4)]
    lines = [plain("  ".join(map(str.ljust, row, widths)).rstrip(), 1000) for row in rows]
    if any("(guess)" in cell for row in rows for cell in row):
        lines.append(advice)
    return "\n".join(lines)


def _row(node: TopologyNode) -> tuple[str, str, str, str]:
    port = str(next(iter(node.client_ports), "default")) if node.clients else "-"
    if node.connection_guessed:
        port = "unknown" if port == "default" else f"{port} (guess)"
    role = f"{node.role} (guess)" if "role" in node.guessed else node.role
    return node.name, role, port, "yes (guess)" if "faults" in node.guessed else "yes"
