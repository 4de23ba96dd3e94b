"""The facts about a run that evidence.py assesses.

They are separate because every run imports them at start-up, and evidence.py needs numpy, which is slow to import.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from raftstorm.checkers.cluster.silences import Owners, RecoveryTerms

MAX_LATE_SHARE: Final = 0.2
"""An idle machine wakes the harness about 3% late."""
MAX_DELAY_S: Final = 1.0


class SchedulingDelay(msgspec.Struct):
    """How late the harness woke from short sleeps, in total and at most, during `measured_s` of a run."""

    measured_s: float = 0.0
    total_s: float = 0.0
    max_s: float = 0.0
    by_second: list[tuple[int, float]] | None = None
    """The delay in each second of the run that had much of it. Releases before 0.9 did not record that."""
    own_s: float = 0.0
    """The part of `total_s` in which the harness itself was computing. Releases up to 0.10 did not record it."""
    own_max_s: float = 0.0
    """The same part of `max_s`."""

    @property
    def overloaded(self) -> bool:
        return self.total_s > MAX_LATE_SHARE * max(self.measured_s, MAX_DELAY_S) or self.max_s > MAX_DELAY_S

    @property
    def is_self_inflicted(self) -> bool:
        """True if the harness's own CPU time accounts for most of what makes the run `overloaded`."""
        if self.total_s > MAX_LATE_SHARE * self.measured_s:
            return self.own_s > self.total_s / 2
        return self.own_max_s > self.max_s / 2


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
    steps: Sequence[PlannedStep] = ()
    recovery: RecoveryTerms | None = None
    """None if the run did not wait for its nodes, as in releases before 0.7."""
    roles: Mapping[str, str] = field(default_factory=dict)
    proxies: Sequence[str] = ()
    unused_proxies: Sequence[str] = ()
    """The proxies to which, as far as is known, neither the clients nor another role connect."""
    owners: Owners = field(default_factory=dict)
    has_short_timeout: bool = True
    """True if requests of the main phase gave up so soon that their timeouts cannot tell a stuck from a slow node."""

    @property
    def overloaded(self) -> bool:
        return self.delay is not None and self.delay.overloaded

    @property
    def withdrawn(self) -> Mapping[str, str]:
        return self.recovery.withdrawn if self.recovery else {}

    def was_overloaded(self, from_ns: int, until_ns: int) -> bool:
        """Returns whether overload may explain what did not happen in this period."""
        if self.delay is None or self.delay.by_second is None or not self.overloaded:
            return self.overloaded
        from_s, until_s = from_ns / 1e9, until_ns / 1e9
        late_s = sum(late for second, late in self.delay.by_second if from_s - 1 < second and second - late < until_s)
        return late_s > MAX_LATE_SHARE * (until_s - from_s)
