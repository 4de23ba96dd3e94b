"""Checks etcd's logs, ignoring what a server writes after it was removed from the cluster.

A removed server closes its store while still serving reads and may panic (etcd issues 14256 and 17223). Reporting that
known, harmless crash would hide other findings.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.node_logs import NodeLogs
from raftstorm.checkers.verdict import Result

REMOVED: Final = '"data-dir used by this member must be removed"'
BEGINS: Final = '"starting an etcd server"'


@dataclass(frozen=True)
class EtcdLogs:
    name: str = NodeLogs.name

    def check(self, recording: Recording, budget: Budget) -> Result:
        logs = {node: "\n".join(_lines_while_member(log)) for node, log in recording.logs.items()}
        return NodeLogs().check(replace(recording, logs=logs), budget)


def _lines_while_member(log: str) -> Iterator[str]:
    """Yields the log's lines, blanking those between a removal and the next start."""
    removed = False
    for line in log.split("\n"):
        removed = (removed or REMOVED in line) and BEGINS not in line
        yield "" if removed else line
