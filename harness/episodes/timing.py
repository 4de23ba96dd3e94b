"""What episodes wait for, and for how long at most, given how fast the cluster is."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from raftstorm.harness.nemesis.program import Until

CALIBRATION_S: Final = (15.0, 45.0)
"""How long each calibration run waits for a failover. The second is needed only if there was none."""
DEFAULT_FAILOVER_S: Final = 1.0
MIN_FAILOVER_S: Final = 0.25
DEFAULT_LATENCY_S: Final = 0.05
DEFAULT_WRITES_PER_S: Final = 60
SERVED_WRITES: Final = 10
"""After this many writes, the cluster serves again."""
MISSED_WRITES: Final = 60
"""An absent node should fall this far behind, to pass a lowered snapshot threshold."""
MAX_WRITING_S: Final = 1.5


@dataclass(frozen=True)
class Timing:
    """How fast a cluster is. The properties are the conditions that episodes wait for, with suitable timeouts."""

    failover_s: float
    timeout_s: float
    """An episode waits at most this long for an effect. Some faults leave no quorum that could have one."""
    latency_s: float
    served_per_s: float
    writes_per_s: float
    followers: int
    """Every replication group has at least this many followers. It is 0 for a system without a leader."""
    has_fixed_leader: bool = False
    """True if the calibration has waited in vain for a failover, so that episodes need not."""

    @property
    def outage_s(self) -> float:
        """A fault of this length is noticed by the other nodes."""
        return round(0.5 + 1.5 * self.failover_s, 3)

    @property
    def _writing_timeout_s(self) -> float:
        return round(self.timeout_s + MAX_WRITING_S, 3)

    @property
    def ready(self) -> Until:
        """The condition for beginning the next episode."""
        return Until(self.served.writes, all_nodes=True, timeout_s=self._writing_timeout_s)

    @property
    def served(self) -> Until:
        return Until(self._writes(SERVED_WRITES), timeout_s=self.timeout_s)

    @property
    def fell_behind(self) -> Until:
        return Until(self._writes(MISSED_WRITES), timeout_s=self._writing_timeout_s)

    @property
    def _election_timeout_s(self) -> float:
        return DEFAULT_FAILOVER_S if self.has_fixed_leader else self.timeout_s

    @property
    def elected(self) -> Until:
        return Until(new_leader=True, timeout_s=self._election_timeout_s)

    @property
    def failed_over(self) -> Until:
        return Until(self.served.writes, new_leader=True, timeout_s=self._election_timeout_s)

    @property
    def fired(self) -> Until:
        return Until(fired=True, timeout_s=round(self.outage_s + 0.5, 3))

    def _writes(self, wanted: int) -> int:
        """Returns `wanted`, scaled down if the cluster is too slow to serve MISSED_WRITES within MAX_WRITING_S."""
        possible_writes = self.writes_per_s * MAX_WRITING_S
        if possible_writes >= MISSED_WRITES:
            return wanted
        return max(1, round(wanted * possible_writes / MISSED_WRITES))


def timeout_for(failover_s: float) -> float:
    """Returns how long an episode waits for an effect in a cluster that fails over in this time."""
    return round(1.0 + 2.5 * failover_s, 3)
