"""What a run has read from each replica. It is apart from its check, whose imports would slow the start of a run."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable
from typing import Any

import msgspec

from raftstorm.checkers.operations.canonical_json import comparable


class ReplicaValues(msgspec.Struct):
    """What each node has returned for one key."""

    by_node: dict[str, Any] = {}

    def groups(self) -> dict[str, Any]:
        """Maps words such as "n1 and n2" to the result of those nodes, the largest group first."""
        groups: dict[Hashable, list[str]] = defaultdict(list)
        for node in sorted(self.by_node):
            groups[comparable(self.by_node[node])].append(node)
        return {" and ".join(own): self.by_node[own[0]] for own in sorted(groups.values(), key=len, reverse=True)}


class ReplicaReads(msgspec.Struct):
    """The member `replica_reads` of run.json: the comparison of replicas that follows linearizable final reads."""

    keys: int
    differing: int
    examples: dict[str, ReplicaValues]
    errors: dict[str, str]
    """The last error of each node that did not answer every read."""
    waited_s: float
    limit_s: float
    agreed: dict[str, ReplicaValues] = {}
    """One key on which several nodes agreed."""
