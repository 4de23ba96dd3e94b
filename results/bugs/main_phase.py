"""The figures of a run on real nodes, from which a search plans its later runs and reports its coverage.

harness/search/real/measurement.py reads them from a stored run.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.coverage.fault_coverage import Impossible

MOSTLY_STALLED: Final = 0.8


class Cell(msgspec.Struct, frozen=True, omit_defaults=True):
    """A position in the survey's table (survey.py), and the name of the episode that fills it."""

    role: str
    column: str
    episode: str
    called: str = ""
    """If set, the row is the connection from `role` to this role."""
    target: str = ""
    """Which of the role's nodes are hit, if it has several."""
    is_required: bool = True
    """False for a deeper episode, without which the survey is still complete."""

    @property
    def key(self) -> tuple[str, str, str]:
        return self.role, self.called, self.column


class WriteOutage(NamedTuple):
    """The longest time for which writes were attempted in vain during an episode."""

    seconds: float
    is_for_whole_fault: bool
    after_fault_s: float = 0.0
    """How much of it came after the healing began."""


class Played(msgspec.Struct, frozen=True, array_like=True):
    """An episode that began. It lasted until the cluster was ready for the next."""

    family: str
    name: str
    seconds: float
    complete: bool
    """True if all its faults took effect, and its trigger fired."""
    choices: tuple[str, ...] = ()
    """Identifies the table entry that it came from."""
    labels: dict[str, int] = {}
    """The labels by which a search can avoid it (avoidance.py)."""
    outage: WriteOutage | None = None
    """None if the main phase ended before writes were served after it."""

    @property
    def entry_choices(self) -> tuple[str, ...]:
        return self.choices or (self.name,)


class MainPhase(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The figures of a run's main phase."""

    seconds: float
    stalled_s: float = 0.0
    """The time in which no write was served."""
    fault_free_outage: tuple[float, float] | None = None
    """For how many of how many seconds without a fault no write was answered, if that makes the run unknown."""
    elections: int = 0
    """The changes of leader that status polls saw."""
    followers: int = 0
    """The number of followers in the smallest replication group."""
    writes: int = 0
    writes_during_faults: int = 0
    served_per_s: float = 0.0
    """The rate of responses outside stalls, including those to reads and the refusals of followers."""
    latency_s: float | None = None
    """The upper quartile of the latencies of the writes outside faults."""
    failovers_s: tuple[float, ...] = ()
    """How long the failover took in each outage of the leader."""
    unanswered_s: tuple[float, ...] = ()
    """The length of each outage of the leader in which no failover was measured."""
    episodes: tuple[Played, ...] = ()
    families: tuple[str, ...] = ()
    """The families of episodes that the run could choose from."""
    background: str = ""
    """The name of the run's `Background` (episodes/context.py)."""
    has_latency: bool = False
    avoided: tuple[str, ...] = ()
    """The labels of what the run left out, because it leads to a known failure."""
    build: str = ""
    """Identifies the tested servers, because another version may log other events."""
    events: dict[str, dict[str, int]] = {}
    """For each event, the number of its occurrences in each situation."""
    event_roles: dict[str, tuple[str, ...]] = {}
    """The roles in which each event occurred, if the cluster has several."""
    connections: tuple[tuple[str, str], ...] = ()
    """The pairs of roles in which the first was seen to have opened a connection to the second."""
    cells: tuple[Cell, ...] = ()
    """The whole table of the survey, as it was known when the run was planned."""
    impossible: tuple[Impossible, ...] = ()
    forced: tuple[str, ...] = ()
    """The nodes that ignored a stop signal, and were killed."""
    armed: tuple[tuple[str, str], ...] = ()
    """The event and action of every trigger that waited for one particular event."""
    interrupted: tuple[tuple[str, str], ...] = ()
    """The event and action of every step that fired."""

    @property
    def stalled_share(self) -> float:
        return self.stalled_s / max(self.seconds, 1.0)

    @property
    def is_mostly_stalled(self) -> bool:
        return self.stalled_share > MOSTLY_STALLED
