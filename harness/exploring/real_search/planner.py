"""Chooses the episodes of a run by one rule: the next comes from the family that has had the least time.

A *family* is a set of similar episodes, and an *entry* is a row or a composition that yields one. An episode's
*choices* identify its entry, such as by the state, the moment, the action and the victim of a composition.

An experiment from which a system recovers slowly therefore becomes rare, and needs no weight of its own. Once all of
a family has been played, that is a *round*. Its time then counts double, and after the next round triple, so a long
search moves on to what it has not tried.

Within a family, the least tried episode is next, and of those the one with the most untried pairs of choices. Only the
first episodes of an application have a fixed order, which their *stage* gives (connections.py).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from itertools import combinations
from math import inf
from statistics import median
from typing import Final, NamedTuple

from raftstorm.checkers.fault_effects import CRASHES
from raftstorm.harness.exploring.real_search.compositions import COINCIDENCES, Composition, compositions
from raftstorm.harness.exploring.real_search.connections import connection_rows
from raftstorm.harness.exploring.real_search.episodes import LAST_STAGE, Row, RunContext, applicable_rows, single_fault
from raftstorm.harness.exploring.real_search.items import list_moments
from raftstorm.harness.exploring.real_search.log_events import LOG
from raftstorm.harness.exploring.real_search.schedule import Episode, compile_episodes
from raftstorm.harness.exploring.real_search.space import effects_of_kind
from raftstorm.harness.exploring.real_search.timing import Observed
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.plugins.system import traits

RECENT_RUNS: Final = 30
"""Only the time and the rounds in this many runs count, so that every family has its turn in a resumed search."""
MIN_EPISODE_S: Final = 0.3

Entry = Row | Composition
Choices = tuple[str, ...]


class _Rank(NamedTuple):
    """A sort key for the entries of one family. The lowest is played next."""

    stage: int
    tries: int
    minus_new_pairs: int
    has_no_new_kind: bool


class Planner:
    """Plans one run, which changes the parameters in `changed`, from the finished `runs`.

    An early run has no coincidences, so that a shallow bug is found first."""

    def __init__(
        self, context: RunContext, runs: Sequence[Observed], changed: frozenset[str], *, is_early: bool
    ) -> None:
        self._context, space = context, context.space
        declared = [LOG + pattern for pattern in traits(space.plan.system).log_events.values()]
        rows = applicable_rows(context, _possible_connection_rows(context, runs))
        context.rng.shuffle(rows)
        composed = sorted(compositions(context, list_moments(runs, changed, declared)), key=lambda each: each.priority)
        self._families: defaultdict[str, dict[Choices, Entry]] = defaultdict(dict)
        """The order of a family's entries decides between those that are tied."""
        entries: list[Entry] = [*composed, *rows]
        for entry in entries:
            if not (is_early and entry.family in COINCIDENCES):
                self._families[entry.family][entry.choices] = entry
        self._order = context.rng.sample([*self._families], len(self._families))
        """This order decides between families that are tied."""
        self._all_plays: Counter[Choices] = Counter()
        self._pairs: defaultdict[str, set[Choices]] = defaultdict(set)
        """The pairs of choices that each family has tried."""
        self._recent_plays: Counter[Choices] = Counter()
        """How often each entry has been played recently, with the same `Background` as this run."""
        self._spent_s: defaultdict[str, float] = defaultdict(float)
        """The recent time of each family."""
        self._lengths_s: defaultdict[str, list[float]] = defaultdict(list)
        """How long each episode has recently taken with this run's parameters."""
        self._used_kinds = {kind for run in runs for kind in run.kinds}
        self._count_finished(runs, changed)

    def _count_finished(self, runs: Sequence[Observed], changed: frozenset[str]) -> None:
        for age, run in enumerate(reversed(runs)):
            for played in run.reach.episodes:
                choices = played.choices or (played.name,)
                self._count_try(played.family, choices)
                if age < RECENT_RUNS:
                    self._spent_s[played.family] += played.seconds
                    if run.reach.background == self._context.background.name:
                        self._recent_plays[choices] += 1
                    if run.changed == changed:
                        self._lengths_s[played.name].append(played.seconds)

    @property
    def families(self) -> list[str]:
        return [name for name in self._order if self._families[name]]

    def has_episodes(self) -> bool:
        return self._next_episode(inf) is not None

    def _count_try(self, family: str, choices: Choices) -> None:
        self._all_plays[choices] += 1
        self._pairs[family].update(combinations(choices, 2))

    def count(self, episode: Episode) -> None:
        """Counts an episode that is planned, in this run or in one that has not finished."""
        self._spent_s[episode.family] += self._expected_s(episode)
        self._count_try(episode.family, episode.choices)
        self._recent_plays[episode.choices] += 1
        self._used_kinds.update(fault.kind for fault in episode.faults)

    def plan(self, length_s: float, limit_s: float) -> list[Episode]:
        """Returns episodes that should take about `length_s` together, and each fit into a run of `limit_s`."""
        episodes = []
        interval_s = self._context.space.plan.experiment.nemesis_interval or 0.0
        while length_s > 0 and (episode := self._next_episode(limit_s)):
            self.count(episode)
            length_s -= interval_s + self._expected_s(episode)
            episodes.append(episode)
        if not self._context.is_application:
            # A restart wipes out a wrong state in a server's memory, which needs time to show.
            episodes.sort(key=self._restarts_servers)
        for position, required in enumerate(self._episodes_for_every_node()):  # they alternate with the other episodes
            episodes.insert(2 * position, required)
        # Each episode but the first begins with the user's interval.
        return episodes[:1] + [episode._replace(steps=[interval_s, *episode.steps]) for episode in episodes[1:]]

    def _next_episode(self, limit_s: float) -> Episode | None:
        """Returns the episode to play next. On the way, it deletes the entries that this run cannot play."""
        context = self._context
        while usable := self.families:
            family = min(usable, key=lambda name: (self._first_stage(name), self._charged_s(name)))
            entries = self._families[family]
            for choices in sorted(entries, key=lambda each: self._rank(entries[each], each)):
                episode = entries[choices].episode(context)
                # A family whose episodes are too long to be played would otherwise always have had the least time.
                fits = bool(compile_episodes([episode], context.timing.ready, limit_s).faults)
                if fits and context.allows(episode):
                    return episode
                del entries[choices]
        return None

    def _first_stage(self, family: str) -> int:
        return min(map(self._stage, self._families[family].values()))

    def _stage(self, entry: Entry) -> int:
        return entry.stage if isinstance(entry, Row) and not self._all_plays[entry.choices] else LAST_STAGE

    def _charged_s(self, family: str) -> float:
        """Returns a family's recent time, multiplied by one more than the number of its recent rounds."""
        rounds = min(self._recent_plays[choices] for choices in self._families[family])
        return self._spent_s[family] * (1 + rounds)

    def _rank(self, entry: Entry, choices: Choices) -> _Rank:
        tried: Collection[Choices] = self._pairs[entry.family]
        new_pairs = sum(pair not in tried for pair in combinations(choices, 2))
        is_new_kind = isinstance(entry, Row) and not self._used_kinds.issuperset(entry.kinds(self._context))
        return _Rank(
            self._stage(entry), self._all_plays[choices], minus_new_pairs=-new_pairs, has_no_new_kind=not is_new_kind
        )

    def _expected_s(self, episode: Episode) -> float:
        """Returns an episode's median length so far, or else its pauses plus one outage for each condition."""
        waits = max(1, sum(isinstance(step, Condition) for step in episode.steps))
        guess_s = sum(step for step in episode.steps if isinstance(step, float)) + waits * self._context.timing.outage_s
        return max(MIN_EPISODE_S, median(self._lengths_s[episode.name] or [guess_s]))

    def _restarts_servers(self, episode: Episode) -> bool:
        """Returns True if an episode has a crash, or a trigger (a fault with `actions`), which may cause one."""
        kinds = self._context.space.kinds
        return any(fault.actions or effects_of_kind(kinds[fault.kind]) & CRASHES for fault in episode.faults)

    def _episodes_for_every_node(self) -> list[Episode]:
        """Returns the faults that must visit every node in each run, such as upgrades."""
        space = self._context.space
        nodes = len(self._context.replicas) + len(space.plan.topology.supporting_nodes)
        episodes = [Episode(kind, f"inject {kind}", single_fault(kind, self._context)) for kind in space.staged_kinds]
        return [episode for episode in episodes for _ in range(nodes)]


def _possible_connection_rows(context: RunContext, runs: Sequence[Observed]) -> list[Row]:
    """Returns the rows of connections.py, without those of an early stage that were played but never took effect.

    For example, a worker may have no child process to kill."""
    played = [episode for run in runs for episode in run.reach.episodes]
    futile = {each.name for each in played} - {each.name for each in played if each.complete}
    calls = {pair for run in runs for pair in run.reach.connections}
    return [row for row in connection_rows(context, calls) if row.name not in futile or row.stage == LAST_STAGE]
