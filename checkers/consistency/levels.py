"""Defines the levels of read consistency and the implications between them.

Writes, including compare-and-sets that did not match, are linearizable in every mode. Each level requires a
linearization of the writes, the *order*, that is consistent with the reads (compare Lev-Ari, Bortnikov, Keidar and
Shraer, "Composing Ordered Sequential Consistency", Inf. Process. Lett. 123, 2017).

A read returns the initial value or the value of one write, its *source*. A level defines the writes that a read must
have seen, its *past*. No write to the same key in that past may follow the source in the order.

- **linearizable** (Herlihy and Wing 1990): all operations have one linearization.
- **sequential** (Lamport 1979): one order of all operations extends the write order and each session's order, and every
  read returns the latest write.
- **causal**: the past is the transitive closure of session order and reads-from, which the write order must extend.
  This is causal convergence in Bouajjani, Enea, Guerraoui and Hamza, "On Verifying Causal Consistency", POPL 2017.
- **read your writes**: the past is the session's earlier writes.
- **monotonic reads**: the past is the sources of the session's earlier reads.
- **monotonic writes**: if a write is visible, so are its session's earlier writes.
- **writes follow reads**: if a write is visible, so are the writes that its session had read, transitively.
- **eventual**: once writes and faults have ended, all processes read the same last value.

The four session guarantees are from Terry et al., "Session Guarantees for Weakly Consistent Replicated Data", PDIS
1994. The last two describe one server, whose set of writes only grows. So they apply to the reads that one session gets
from one node between restarts; reads without a node count as one node. Monotonic writes matter only across keys.

A level implies those with smaller pasts. Only linearizable implies eventual, since a sequential session may lag
forever. The four session guarantees together do not imply causal here, because a session may read from several nodes.

A session is a process up to its first indeterminate operation, which may take effect late. A read that returned before
its source was invoked violates every level.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from raftstorm.checkers.verdict import Anomaly


class Level(StrEnum):
    """The consistency levels, strongest first."""

    LINEARIZABLE = "linearizable"
    SEQUENTIAL = "sequential"
    CAUSAL = "causal"
    READ_YOUR_WRITES = "read your writes"
    MONOTONIC_READS = "monotonic reads"
    MONOTONIC_WRITES = "monotonic writes"
    WRITES_FOLLOW_READS = "writes follow reads"
    EVENTUAL = "eventual"


SESSION_GUARANTEES: Final = (
    Level.READ_YOUR_WRITES,
    Level.MONOTONIC_READS,
    Level.MONOTONIC_WRITES,
    Level.WRITES_FOLLOW_READS,
)


@dataclass(frozen=True)
class LevelResult:
    """The result for one consistency level.

    `holds` is None if undecided. `how` names the method used, or explains why there was no decision.
    """

    holds: bool | None
    how: str
    anomalies: Sequence[Anomaly] = ()


WEAKER: Final[Mapping[Level, Collection[Level]]] = {
    Level.LINEARIZABLE: tuple(Level)[1:],
    Level.SEQUENTIAL: (Level.CAUSAL, *SESSION_GUARANTEES),
    Level.CAUSAL: SESSION_GUARANTEES,
    **dict.fromkeys((*SESSION_GUARANTEES, Level.EVENTUAL), ()),
}
"""Maps each level to all levels that it implies."""


def stronger(level: Level) -> list[Level]:
    """Returns the consistency levels that imply the given level."""
    return [other for other in Level if level in WEAKER[other]]


def strongest(levels: Collection[Level]) -> list[Level]:
    """Returns the levels that no other given level implies."""
    return [level for level in Level if level in levels and not set(stronger(level)) & set(levels)]
