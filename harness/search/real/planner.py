"""Chooses the episodes of a run, so that all *families* of similar episodes get about the same time.

An episode is built from an *entry*: a `Row` of a table, or a generated `Composition`. An entry is identified by its
*choices*, such as the state, event, action and victim ("a follower", "disk sync wal", "kill", "leader").

1. List the entries that suit the run, and count what earlier runs have played.
2. Take the family with the lowest `_FamilyRank`, and its entry with the lowest `_EntryRank`.
3. Count that episode as played, and repeat from step 2 until the run is full.
4. Put the episodes in their playing order.

For example, if a failover takes 2 s and a crash 10 s, about five failovers are chosen for each crash. An experiment
from which a system recovers slowly thus becomes rare without a weight of its own.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace
from itertools import combinations
from statistics import median
from typing import Final, NamedTuple

from raftstorm.checkers.faults.effects import CRASHES
from raftstorm.harness.episodes.context import RunContext, single_fault
from raftstorm.harness.episodes.space import effects_of_kind
from raftstorm.harness.episodes.table import LAST_STAGE, Row, applicable_rows
from raftstorm.harness.nemesis.program import Episode, Sleep, Until, sleeps_s
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.schedules.episodes import fits
from raftstorm.harness.search.real.compositions import COINCIDENCES, Composition, compositions
from raftstorm.harness.search.real.connections import connection_rows
from raftstorm.harness.search.real.items import list_awaited_events
from raftstorm.harness.search.real.log_events import LOG
from raftstorm.harness.search.real.member_changes import member_rows
from raftstorm.harness.search.real.survey import survey_rows
from raftstorm.harness.search.real.timing import Observed

RECENT_RUNS: Final = 30
"""A family is charged only for its time in this many runs, so that each has its turn in a resumed search."""
MIN_EPISODE_S: Final = 0.3
MIN_SAMPLES: Final = 3
"""With fewer played episodes, one stuck node would decide their usual length."""
MAX_FUTILE_PLAYS: Final = 2

Entry = Row | Composition
Choices = tuple[str, ...]


class _FamilyRank(NamedTuple):
    stage: int
    """The lowest stage of its entries. Nearly all have LAST_STAGE. A few rows that find the common bugs of services
    have a lower stage until they have been played once."""
    charged_s: float
    """Its time in recent runs. That counts double once all its entries have been played, triple after a second such
    round, and so on. A long search thus moves on to what it has not tried."""


class _EntryRank(NamedTuple):
    stage: int
    plays: int
    minus_new_pairs: int
    """The more of its pairs of choices are untried, such as this action at this event, the earlier an entry comes."""
    repeats_fault_kinds: bool
    """False for a row with a kind of fault that the search has not used yet."""


def _list_entries(context: RunContext, runs: Sequence[Observed], changed_parameters: frozenset[str]) -> list[Entry]:
    """Returns all entries that suit a run, in the order that breaks ties within a family."""
    plain_rows = survey_rows(context) if context.space.roles else []  # with one role, compositions.py repeats them
    futile = _futile_names(runs)
    rows = applicable_rows(context, [*connection_rows(context), *member_rows(context), *plain_rows])
    # A trigger that has not fired may yet do so.
    rows = [row for row in rows if row.name not in futile or any(each.actions for each in row.episode(context).faults)]
    context.rng.shuffle(rows)
    declared_events = [LOG + pattern for pattern in traits(context.space.plan.system).log_events.values()]
    awaited_events = list_awaited_events(runs, changed_parameters, declared_events)
    composed = sorted(compositions(context, awaited_events), key=lambda each: each.priority)
    return [*composed, *rows]


def _futile_names(runs: Sequence[Observed]) -> set[str]:
    """Returns the episodes that recent runs have played repeatedly, and always without effect."""
    played = [episode for run in runs[-RECENT_RUNS:] for episode in run.main_phase.episodes]
    repeated = {name for name, count in Counter(each.name for each in played).items() if count >= MAX_FUTILE_PLAYS}
    return repeated - {episode.name for episode in played if episode.complete}


class _PlayCounts:
    """What the search has played or planned so far, for a run with a `background` such as "light load"."""

    def __init__(self, runs: Sequence[Observed], background: str, changed_parameters: frozenset[str]) -> None:
        # From all runs, for ranking entries
        self.fault_kinds = {kind for run in runs for kind in run.kinds}
        self.plays: Counter[Choices] = Counter()
        self.pairs_by_family: defaultdict[str, set[Choices]] = defaultdict(set)
        for run in runs:
            for played in run.main_phase.episodes:
                self._count_play(played.family, played.entry_choices)

        # From recent runs, for ranking families and for estimating lengths
        self.recent_s_by_family: defaultdict[str, float] = defaultdict(float)
        self.plays_with_background: Counter[Choices] = Counter()
        self.lengths_s_by_name: defaultdict[str, list[float]] = defaultdict(list)
        for run in reversed(runs[-RECENT_RUNS:]):
            for played in run.main_phase.episodes:
                self.recent_s_by_family[played.family] += played.seconds
                if run.main_phase.background == background:
                    self.plays_with_background[played.entry_choices] += 1
                if run.changed == changed_parameters:
                    self.lengths_s_by_name[played.name].append(played.seconds)
        lengths_s = [seconds for each in self.lengths_s_by_name.values() for seconds in each]
        self.usual_s = median(lengths_s) if len(lengths_s) >= MIN_SAMPLES else 0.0

    def add_planned(self, episode: Episode, seconds: float) -> None:
        self.fault_kinds.update(fault.kind for fault in episode.faults)
        self._count_play(episode.family, episode.choices)
        self.recent_s_by_family[episode.family] += seconds
        self.plays_with_background[episode.choices] += 1

    def _count_play(self, family: str, choices: Choices) -> None:
        self.plays[choices] += 1
        self.pairs_by_family[family].update(combinations(choices, 2))


class Planner:
    """Plans one run from the finished `runs`. The new run sets the servers' `changed_parameters`."""

    def __init__(
        self, context: RunContext, runs: Sequence[Observed], changed_parameters: frozenset[str], *, is_early: bool
    ) -> None:
        self._context = context
        self._counts = _PlayCounts(runs, context.background.name, changed_parameters)
        self._entries_by_family: defaultdict[str, dict[Choices, Entry]] = defaultdict(dict)
        for entry in _list_entries(context, runs, changed_parameters):
            if is_early and entry.family in COINCIDENCES:  # the first runs look for shallow bugs
                continue
            self._entries_by_family[entry.family][entry.choices] = entry
        self._tie_break_order = context.rng.sample(list(self._entries_by_family), len(self._entries_by_family))

    @property
    def families(self) -> list[str]:
        return [name for name in self._tie_break_order if self._entries_by_family[name]]

    def plan(self, length_s: float, limit_s: float, survey: Sequence[Episode] = ()) -> list[Episode]:
        """Returns episodes that should take about `length_s` together, and each fit into a run of `limit_s`.

        Those of the `survey` come first."""
        episodes: list[Episode] = []
        restarts: list[Episode] = []
        interval_s = self._context.space.plan.experiment.nemesis_interval or 0.0
        waiting = iter(survey)
        while length_s > 0 and (episode := next(waiting, None) or self.choose_episode(limit_s)):
            is_urgent = (
                episode in survey or self._stage(self._entries_by_family[episode.family][episode.choices]) < LAST_STAGE
            )
            # Restarts come last, because they would wipe out a wrong state in a server's memory before it shows.
            if self._restarts_servers(episode) and not is_urgent:
                restarts.append(episode)
            else:
                episodes.append(episode)
            self.count(episode)
            length_s -= interval_s + self.expected_s(episode)
        episodes += restarts
        for position, required in enumerate(self._episodes_for_every_node()):  # they alternate with the other episodes
            episodes.insert(2 * position, required)
        # Each episode but the first begins with the user's interval.
        return episodes[:1] + [replace(episode, steps=(Sleep(interval_s), *episode.steps)) for episode in episodes[1:]]

    def choose_episode(self, limit_s: float) -> Episode | None:
        """Builds the best entry that this run can play, and deletes any better entries that it cannot play.

        Without the deletion, a family of unplayable entries would always have had the least time."""
        context = self._context
        while self.families:
            family = min(self.families, key=self._family_rank)
            entries = self._entries_by_family[family]
            for entry in sorted(entries.values(), key=self._entry_rank):
                episode = entry.episode(context)
                if fits(episode, limit_s) and context.allows(episode):
                    return episode
                del entries[entry.choices]
        return None

    def _stage(self, entry: Entry) -> int:
        if isinstance(entry, Row) and self._counts.plays[entry.choices] == 0:
            return entry.stage
        return LAST_STAGE

    def _family_rank(self, family: str) -> _FamilyRank:
        entries = self._entries_by_family[family].values()
        complete_rounds = min(self._counts.plays_with_background[entry.choices] for entry in entries)
        return _FamilyRank(
            stage=min(map(self._stage, entries)),
            charged_s=self._counts.recent_s_by_family[family] * (1 + complete_rounds),
        )

    def _entry_rank(self, entry: Entry) -> _EntryRank:
        tried_pairs = self._counts.pairs_by_family[entry.family]
        new_pairs = [pair for pair in combinations(entry.choices, 2) if pair not in tried_pairs]
        kinds = entry.kinds(self._context) if isinstance(entry, Row) else []
        return _EntryRank(
            stage=self._stage(entry),
            plays=self._counts.plays[entry.choices],
            minus_new_pairs=-len(new_pairs),
            repeats_fault_kinds=self._counts.fault_kinds.issuperset(kinds),
        )

    def count(self, episode: Episode) -> None:
        """Counts an episode that is planned, in this run or in one that has not finished."""
        self._counts.add_planned(episode, self.expected_s(episode))

    def expected_s(self, episode: Episode) -> float:
        """Returns an episode's median length so far, or else its pauses plus one outage for each condition.

        That guess omits injecting and recovering, so it is raised to the usual length. An overfull run would end at its
        time limit, and what it leaves out would always be the restarts."""
        if lengths_s := self._counts.lengths_s_by_name[episode.name]:
            return max(MIN_EPISODE_S, median(lengths_s))
        pauses_s = sleeps_s(episode.steps)
        conditions = [step for step in episode.steps if isinstance(step, Until)]
        guess_s = pauses_s + max(1, len(conditions)) * self._context.timing.outage_s
        return max(MIN_EPISODE_S, self._counts.usual_s, guess_s)

    def _restarts_servers(self, episode: Episode) -> bool:
        """Returns True if an episode has a crash, or a trigger (a fault with `actions`), which may cause one."""
        kinds = self._context.space.kinds
        return any(fault.actions or effects_of_kind(kinds[fault.kind]) & CRASHES for fault in episode.faults)

    def _episodes_for_every_node(self) -> list[Episode]:
        """Returns the faults that must visit every node in each run, such as upgrades."""
        space = self._context.space
        nodes = len(self._context.replicas) + len(space.plan.topology.supporting_nodes)
        episodes = [
            Episode(f"inject {kind}", tuple(single_fault(kind, self._context)), family=kind)
            for kind in space.staged_kinds
        ]
        return [episode for episode in episodes for _ in range(nodes)]
