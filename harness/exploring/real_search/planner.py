"""Chooses the episodes of a run by one rule: the next comes from the family that has had the least time.

Within a family, the least tried row or item is next. An experiment from which a system recovers slowly therefore
becomes rare, and needs no weight of its own.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from statistics import median
from typing import Final

from raftstorm.checkers.fault_effects import CRASHES
from raftstorm.harness.exploring.real_search.episodes import Row, Scene, applicable_rows, single_fault
from raftstorm.harness.exploring.real_search.items import Item, ItemList, Target, strike_episode
from raftstorm.harness.exploring.real_search.log_events import LOG
from raftstorm.harness.exploring.real_search.reach import awaited_by
from raftstorm.harness.exploring.real_search.schedule import Episode, compile_episodes
from raftstorm.harness.exploring.real_search.space import effects_of_kind
from raftstorm.harness.exploring.real_search.timing import Observed
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.plugins.system import traits

RECENT_RUNS: Final = 30
"""Only the time in this many runs counts, so that a new family does not have a resumed search to itself."""
MIN_EPISODE_S: Final = 0.3


class Planner:
    """Plans one run, which changes the parameters in `changed`, from the finished `runs`."""

    def __init__(self, scene: Scene, runs: Sequence[Observed], changed: frozenset[str]) -> None:
        self._scene, space = scene, scene.space
        self._items = ItemList(runs, [LOG + pattern for pattern in traits(space.plan.system).log_events.values()])
        self._families: defaultdict[str, list[Row | Target]] = defaultdict(list)
        entries: list[Row | Target] = [*applicable_rows(scene), *self._items.targets(space.actions, changed)]
        scene.rng.shuffle(entries)  # this order decides between families and entries that are tied
        for entry in entries:
            self._families[entry.family].append(entry)
        self._row_tries = Counter(played.name for run in runs for played in run.reach.episodes)
        self._used_kinds = {kind for run in runs for kind in run.kinds}
        self._spent_s: defaultdict[str, float] = defaultdict(float)
        self._lengths_s: defaultdict[str, list[float]] = defaultdict(list)
        for run in runs[-RECENT_RUNS:]:
            for played in run.reach.episodes:
                self._spent_s[played.family] += played.seconds
                if run.changed == changed:
                    self._lengths_s[played.name].append(played.seconds)

    @property
    def families(self) -> list[str]:
        return list(self._families)

    def count(self, episode: Episode) -> None:
        """Counts an episode that is planned, in this run or in one that has not finished."""
        self._spent_s[episode.family] += self._expected_s(episode)
        self._row_tries[episode.name] += 1
        for fault in episode.faults:
            self._used_kinds.add(fault.kind)
            for pair in awaited_by(fault.details or {}):
                self._items.plan(Item(*pair))

    def plan(self, length_s: float, limit_s: float) -> list[Episode]:
        """Returns episodes that should take about `length_s` together, and each fit into a run of `limit_s`."""
        episodes = []
        interval_s = self._scene.space.plan.experiment.nemesis_interval or 0.0
        while length_s > 0 and (episode := self._next_episode(limit_s)):
            self.count(episode)
            length_s -= interval_s + self._expected_s(episode)
            episodes.append(episode)
        # A restart wipes out a wrong state in a server's memory, which needs time to show.
        episodes.sort(key=self._restarts_servers)
        for position, staged in enumerate(self._staged_episodes()):
            episodes.insert(2 * position, staged)
        return episodes[:1] + [episode._replace(steps=[interval_s, *episode.steps]) for episode in episodes[1:]]

    def _next_episode(self, limit_s: float) -> Episode | None:
        scene = self._scene
        while usable := [name for name, entries in self._families.items() if entries]:
            family = self._families[min(usable, key=self._spent_s.__getitem__)]
            entry = min(family, key=self._rank)
            episode = entry.episode(scene) if isinstance(entry, Row) else strike_episode(entry, scene)
            # A family whose episodes are too long to be played would otherwise always have had the least time.
            fits = bool(compile_episodes([episode], scene.timing.ready, limit_s).faults)
            if fits and scene.space.allows(episode, scene.replicas):
                return episode
            family.remove(entry)
        return None

    def _rank(self, entry: Row | Target) -> tuple[float, ...]:
        if isinstance(entry, Target):
            return self._items.rank(entry)
        kinds = {fault.kind for fault in entry.episode(self._scene).faults}
        return self._row_tries[entry.name], kinds <= self._used_kinds

    def _expected_s(self, episode: Episode) -> float:
        waits = max(1, sum(isinstance(step, Condition) for step in episode.steps))
        guess_s = sum(step for step in episode.steps if isinstance(step, float)) + waits * self._scene.timing.outage_s
        return max(MIN_EPISODE_S, median(self._lengths_s[episode.name] or [guess_s]))

    def _restarts_servers(self, episode: Episode) -> bool:
        kinds = self._scene.space.kinds
        return any(fault.actions or effects_of_kind(kinds[fault.kind]) & CRASHES for fault in episode.faults)

    def _staged_episodes(self) -> list[Episode]:
        """Returns the faults that must visit every node in each run, such as upgrades."""
        space = self._scene.space
        nodes = len(self._scene.replicas) + len(space.plan.topology.supporting_nodes)
        episodes = [Episode(kind, f"inject {kind}", single_fault(kind, self._scene)) for kind in space.staged_kinds]
        return [episode for episode in episodes for _ in range(nodes)]
