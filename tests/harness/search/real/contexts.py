"""Small run contexts with round figures, for the tests of single rules."""

from dataclasses import replace
from functools import cache
from random import Random

from raftstorm.harness.episodes.context import RunContext
from raftstorm.harness.episodes.timing import Timing
from tests.harness.search.real.test_roles import context_of
from tests.harness.search.real.test_strategy import space_of

TIMING = Timing(failover_s=1, timeout_s=5, latency_s=0.01, served_per_s=100, writes_per_s=60, followers=2)
"""An outage lasts 2 s."""


class Overridden:
    """An object with other values for some attributes, even for derived ones."""

    def __init__(self, original, **values):
        vars(self).update(values, original=original)

    def __getattr__(self, name):
        return getattr(self.original, name)


class FixedRandom(Random):
    """Draws the same fraction each time, and the first of any choices."""

    def __init__(self, fraction):
        super().__init__(1)
        self.random = lambda: fraction

    def choice(self, seq):
        return seq[0]


@cache
def _space(has_roles):
    return context_of("kill").space if has_roles else space_of(nemesis="kill")


def cluster(followers=2, *, has_roles=False, **space):
    """Three replicas with kill faults. The keywords override attributes of the search space."""
    replicas = ["n1", "n2"] if has_roles else ["n1", "n2", "n3"]
    timing = replace(TIMING, followers=followers)
    return RunContext(Overridden(_space(has_roles), **space), timing, replicas, FixedRandom(0.75))


def application(followers=0, **space):
    """Clients call the role api. Both api and worker call db."""
    return cluster(followers, has_roles=True, **space)
