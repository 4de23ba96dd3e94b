"""The logs of etcd's servers, judged like any node's, except for the last words of a server that was removed.

Such a server ends by itself, and closes its store while it still answers reads: a read at that moment makes it panic
(etcd's issues 14256 and 17223). It is gone in any case. docs/internals/findings.md describes this; here it would only
hide other findings.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.logs import NodeLogs
from raftstorm.checkers.verdict import Result

REMOVED: Final = '"data-dir used by this member must be removed"'
BEGINS: Final = '"starting an etcd server"'


@dataclass(frozen=True)
class EtcdLogs:
    name: str = NodeLogs.name

    def check(self, recording: Recording, budget: Budget) -> Result:
        logs = {node: "\n".join(_of_members(log)) for node, log in recording.logs.items()}
        return NodeLogs().check(replace(recording, logs=logs), budget)


def _of_members(log: str) -> Iterator[str]:
    """The lines, without those of a server that was removed, until the next one starts."""
    removed = False
    for line in log.split("\n"):
        removed = (removed or REMOVED in line) and BEGINS not in line
        yield "" if removed else line
