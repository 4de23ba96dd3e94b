"""The facts about a run that evidence.py assesses.

They are separate because every run imports them at start-up, and evidence.py needs numpy, which is slow to import.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import msgspec

from raftstorm.checkers.cluster.silences import Owners, RecoveryTerms
from raftstorm.checkers.overload import MAX_DELAY_S, Overload, SchedulingDelay, overload


class PlannedStep(msgspec.Struct, omit_defaults=True):
    """Something that a run is to do after its main phase. It is neither done nor skipped if the run ended before it."""

    name: str
    done: bool = False
    skipped: str | None = None
    """Why the step was left out or given up."""
    harmless: bool = False
    """True if the verdict stands without the step."""
    unresponsive: tuple[str, ...] = ()
    """The servers that kept the step from finishing, because they ran but did not respond."""


class DataLocation(msgspec.Struct):
    """Where the servers have read their data after the final power loss, by node."""

    reread_bytes: dict[str, int]
    """How much came from files on the faulty disk that the run had changed."""
    outside: dict[str, list[str]]
    """The files elsewhere that were written with the last requests, and may have been read."""


@dataclass(frozen=True, kw_only=True)
class RunOutline:
    """What the assessment needs from run.json. Times are nanoseconds since the run began."""

    main: tuple[int, int]
    """The start and the end of the main phase."""
    final_reads_ns: int | None = None
    """The start of the last round of final reads, or None if the run ended before them."""
    client_nodes: Sequence[str] = ()
    simulated: bool = False
    """The simulator inspects every node after every step, so it needs no client to see a lost write."""
    scenarios_end_ns: int = 0
    """Until then, scenarios chose the node of each request."""
    chosen_faults: bool = False
    """True if the user chose the faults, and so may have intended an outage."""
    omitted_workloads: Sequence[str] = ()
    """The requested workloads that swarm testing did not choose for this seed."""
    omitted_faults: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The kinds of fault that could not work on the run's machines, by reason."""
    delay: SchedulingDelay | None = None
    data_location: DataLocation | None = None
    steps: Sequence[PlannedStep] = ()
    recovery: RecoveryTerms | None = None
    """None if the run did not wait for its nodes, as in the simulator."""
    roles: Mapping[str, str] = field(default_factory=dict)
    proxies: Sequence[str] = ()
    unused_proxies: Sequence[str] = ()
    """The proxies to which, as far as is known, neither the clients nor another role connect."""
    owners: Owners = field(default_factory=dict)
    has_short_timeout: bool = True
    """True if requests of the main phase gave up so soon that their timeouts cannot tell a stuck from a slow node."""

    @property
    def withdrawn(self) -> Mapping[str, str]:
        return self.recovery.withdrawn if self.recovery else {}

    def overload_of_run(self, end_ns: int) -> Overload | None:
        """Returns the waits that deserve a warning, in a run that ended at this time."""
        begin_ns = max(0, end_ns - round(self.delay.measured_s * 1e9)) if self.delay else 0
        return overload(self.delay, min(begin_ns, self.main[0]), end_ns, stall_s=MAX_DELAY_S)
