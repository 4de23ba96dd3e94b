"""How often a test has shown a failure, and how many passes it then takes to tell a fix from luck."""

from __future__ import annotations

from bisect import bisect_left
from math import exp, lgamma
from typing import Annotated, Final

import msgspec

from raftstorm.checkers.formatting.plural import plural

RISK: Final = 0.05
"""The accepted probability of calling a failure fixed when it is not."""
ENOUGH_FAILURES: Final = 3
"""With fewer, a measured rate may be luck."""

_Count = Annotated[int, msgspec.Meta(ge=0, le=1_000_000)]


class Rate(msgspec.Struct, frozen=True, omit_defaults=True):
    """A test showed a failure in `failed` of `runs` runs. The inconclusive ones are among those that did not."""

    failed: _Count = msgspec.field(default_factory=int)  # with a factory it is always stored
    runs: _Count = msgspec.field(default_factory=int)
    inconclusive: _Count = 0

    def __post_init__(self) -> None:
        if self.failed > self.runs:
            raise ValueError("more runs failed than were made")

    def __add__(self, other: Rate) -> Rate:
        return Rate(self.failed + other.failed, self.runs + other.runs, self.inconclusive + other.inconclusive)

    @property
    def share(self) -> float:
        return self.failed / max(self.runs, 1)

    @property
    def is_measured(self) -> bool:
        """True if this rate of the failing build is certain enough to confirm a fix."""
        return self.failed >= ENOUGH_FAILURES or self.failed == self.runs > 1

    def passes_needed(self, best_of: int = 1) -> int:
        return clean_runs_needed(self.failed, self.runs, reproducer_risk(best_of))

    @property
    def of_schedule(self) -> str:
        """What a schedule that a search has found does, such as "fails in 4 of 5 runs"."""
        if not self.runs:
            return "failed during the search, but its rate was not measured"
        counts = str(self) + (f" ({self.inconclusive} inconclusive)" if self.inconclusive else "")
        return f"fails in {counts}" if self.failed else f"failed during the search, but then in {counts}"

    def __str__(self) -> str:
        return f"{self.failed} of {plural(self.runs, 'run')}"


def reproducer_risk(best_of: int = 1) -> float:
    """Half of the risk is set aside, because a measurement that ends at a failure overestimates the rate."""
    return RISK / 2 / best_of


def clean_runs_needed(failing: int, total: int, risk: float = RISK) -> int:
    """Returns how many consecutive clean runs would be unlikely if the failure rate were unchanged.

    The rate is estimated from `failing` of `total` runs with a Jeffreys prior, giving a beta-binomial probability.
    """
    hits, misses = failing + 0.5, total - failing + 0.5

    def is_unlikely(clean: int) -> bool:
        log_chance = lgamma(misses + clean) - lgamma(hits + misses + clean) + lgamma(hits + misses) - lgamma(misses)
        return exp(log_chance) < risk

    return bisect_left(range(1 << 31), True, key=is_unlikely)  # the smallest number that is unlikely
