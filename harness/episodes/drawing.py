"""Draws the episodes of a default run from the table, one at a time.

The first episodes cover every kind of fault, beginning with a partition and a clock fault. The *aimed* families bring
about the situations in which replication fails, and get three quarters of the time. The other families share the rest.
Within a family, the seed decides. Short episodes tend to come first, and none is repeated until all have been played.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import Final

from raftstorm.harness.episodes import table
from raftstorm.harness.episodes.context import RunContext
from raftstorm.harness.episodes.default_rows import REPLACED_LOG, default_rows, failover_rows, with_wrong_clocks
from raftstorm.harness.episodes.table import rows_of
from raftstorm.harness.nemesis.commands import Heal
from raftstorm.harness.nemesis.program import Episode

FIRST_KINDS: Final = ("partition", "clock")
AIMED: Final = (table.FAILOVER, REPLACED_LOG, table.SECOND_FAULT, table.LAG, table.TORN_WRITE, table.CRASH)
AIMED_SHARE: Final = 0.75


def _length(episode: Episode) -> int:
    """Counts the steps that take time. Unlike a measured duration, that lets the seed alone decide the episodes."""
    return max(2, sum(not isinstance(step, Heal) for step in episode.steps))


class Drawing:
    """Remembers what a run has played. Each call takes a new context, since the run learns how fast its cluster is."""

    def __init__(self) -> None:
        self._families: Counter[str] = Counter()
        """The total length of each family's episodes."""
        self._names: Counter[str] = Counter()
        self._kinds: set[str] = set()

    def plain_failover(self, context: RunContext) -> Episode | None:
        episodes = (row.episode(context) for row in failover_rows(context))
        return self._count(next(filter(context.allows, episodes), None))

    def draw(self, context: RunContext) -> Episode | None:
        """Returns None if the run's kinds of fault allow no episode."""
        built = (row.episode(context) for row in (*rows_of(context), *default_rows(context)))
        episodes = [episode for episode in built if context.allows(episode)]
        context.rng.shuffle(episodes)
        by_family: defaultdict[str, list[Episode]] = defaultdict(list)
        for episode in self._with_missing_kind(episodes, context) or self._with_due_aim(episodes) or episodes:
            by_family[episode.family].append(episode)
        if not by_family:
            return None
        families = context.rng.sample(sorted(by_family), len(by_family))
        family = min(families, key=lambda name: (self._families[name], name not in AIMED))
        fewest_plays = min(self._names[episode.name] for episode in by_family[family])
        due = [episode for episode in by_family[family] if self._names[episode.name] == fewest_plays]
        [episode] = context.rng.choices(due, weights=[_length(episode) ** -2 for episode in due])
        self._count(episode)
        return with_wrong_clocks(episode, context)

    def _with_missing_kind(self, episodes: list[Episode], context: RunContext) -> list[Episode]:
        for kind in (*FIRST_KINDS, *context.space.kinds):
            with_kind = [episode for episode in episodes if any(fault.kind == kind for fault in episode.faults)]
            if with_kind and kind not in self._kinds:
                return [episode for episode in with_kind if episode.family in AIMED] or with_kind
        return []

    def _with_due_aim(self, episodes: list[Episode]) -> list[Episode]:
        aimed = sum(self._families[family] for family in AIMED)
        is_aimed_due = aimed <= AIMED_SHARE * (self._families.total() + len(AIMED))
        return [episode for episode in episodes if (episode.family in AIMED) == is_aimed_due]

    def _count(self, episode: Episode | None) -> Episode | None:
        if episode is not None:
            self._families[episode.family] += _length(episode)
            self._names[episode.name] += 1
            self._kinds.update(fault.kind for fault in episode.faults)
        return episode
