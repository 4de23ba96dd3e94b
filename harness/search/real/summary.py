"""Reports what a search of real nodes has reached, and warns of what it has not tested.

Everything here is derived from the `MainPhase` of each run, for the terminal, the search's page and `--json`.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftstorm.checkers.cluster.roles import Has, describe_roles
from raftstorm.checkers.faults.outcomes import Obstacle
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.scenario_log import tally
from raftstorm.harness.episodes.space import SearchSpace
from raftstorm.harness.search.real.items import count_situations, listed_events, without_unsynced
from raftstorm.harness.search.real.log_events import LOG, STATUS_EVENTS, crash_point_in
from raftstorm.harness.search.real.timing import calibration_failure, observed
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.main_phase import MOSTLY_STALLED, MainPhase

SNAPSHOT: Final = "snapshot"
_SNAPSHOT_WORDS: Final = re.compile(r"(?<!no )snap ?shot(?! isolation)|state transfer|full (re)?sync", re.IGNORECASE)


@dataclass
class FamilyTotal:
    """How much the search has played of one family of episodes."""

    episodes: int = 0
    complete: int = 0
    """In this many episodes, all faults took effect and the trigger fired."""
    seconds: float = 0.0


class ItemRow(NamedTuple):
    """A row in the page's table of crash points and events."""

    event: str
    situation: str
    """The situation in which the event mostly occurred."""
    fired: dict[str, int]
    """How often a trigger performed each action at the event."""
    never_fired: list[str]
    """The actions of the triggers that waited for the event in vain."""


@dataclass(frozen=True)
class Reached:
    """The sum of some runs' figures."""

    seconds: float
    stalled_share: float
    has_leader: bool
    elections: int
    writes: int
    writes_during_faults: int
    events_seen: dict[str, int]
    """The number of different events other than crash points, by topic: "election", "snapshot" or "other"."""
    events_interrupted: dict[str, dict[str, int]]
    """For each of those events, how often a trigger performed each action at it."""
    crash_points_seen: int
    crash_points_tried: int
    disk_calls_seen: int
    """The number of different crash points if their unsynced changes are ignored."""
    disk_calls_tried: int
    families: dict[str, FamilyTotal]

    def facts(self) -> list[str]:
        facts = []
        if episodes := sum(total.episodes for total in self.families.values()):
            facts.append(plural(episodes, "episode"))
        if self.has_leader:
            facts.append(plural(self.elections, "election"))
        return [*facts, plural(self.writes, "write"), f"no writes for {self.stalled_share:.0%} of the time"]

    def coverage(self) -> str:
        """Says how many families of episodes took effect, and at how many crash points and events a trigger fired."""
        effective_families = [name for name, total in self.families.items() if total.complete]
        figures = {
            "families of episodes": (len(effective_families), len(self.families)),
            "crash points by call and file": (self.disk_calls_tried, self.disk_calls_seen),
            "events": (len(self.events_interrupted), sum(self.events_seen.values())),
        }
        return ", ".join(f"{tried} of {total} {what}" for what, (tried, total) in figures.items() if total)


def _measured(outcomes: Sequence[FinishedRun]) -> list[MainPhase]:
    return [outcome.main_phase for outcome in outcomes if outcome.main_phase]


def _fired_actions(runs: Sequence[MainPhase]) -> dict[str, Counter[str]]:
    """Returns how often a trigger performed each action at each event, both in alphabetical order."""
    fired: dict[str, Counter[str]] = {}
    for event, action in sorted(pair for run in runs for pair in run.interrupted):
        fired.setdefault(event, Counter())[action] += 1
    return fired


def add_up(outcomes: Sequence[FinishedRun]) -> Reached:
    runs = _measured(outcomes)
    seconds = sum(run.seconds for run in runs)
    fired = _fired_actions(runs)
    events = {event for run in runs for event in run.events} | fired.keys()
    points = {event for event in events if crash_point_in(event)}
    tried_points = points & fired.keys()
    return Reached(
        seconds=round(seconds, 3),
        stalled_share=round(sum(run.stalled_s for run in runs) / seconds, 3) if seconds else 0.0,
        has_leader=any(run.followers or run.elections for run in runs),
        elections=sum(run.elections for run in runs),
        writes=sum(run.writes for run in runs),
        writes_during_faults=sum(run.writes_during_faults for run in runs),
        events_seen=dict(Counter(sorted(map(_topic, events - points)))),
        events_interrupted={event: dict(actions) for event, actions in fired.items() if event not in points},
        crash_points_seen=len(points),
        crash_points_tried=len(tried_points),
        disk_calls_seen=len({without_unsynced(point) for point in points}),
        disk_calls_tried=len({without_unsynced(point) for point in tried_points}),
        families=_family_totals(runs),
    )


def _family_totals(runs: Sequence[MainPhase]) -> dict[str, FamilyTotal]:
    totals = {family: FamilyTotal() for run in runs for family in run.families}
    for run in runs:
        for played in run.episodes:
            total = totals.setdefault(played.family, FamilyTotal())
            total.episodes += 1
            total.seconds = round(total.seconds + played.seconds, 3)
            if played.complete:
                total.complete += 1
    return dict(sorted(totals.items()))


def item_rows(outcomes: Sequence[FinishedRun]) -> list[ItemRow]:
    """Returns a row for each event that items.py lists, that a trigger has waited for, or at which one has fired."""
    runs = observed(outcomes)
    situations = {event: max(counts, key=counts.__getitem__) for event, counts in count_situations(runs).items()}
    armed = sorted({pair for run in runs for pair in run.main_phase.armed})
    fired: dict[str, Counter[str]] = defaultdict(Counter)
    for raw_event, actions in _fired_actions([run.main_phase for run in runs]).items():
        for event in listed_events(raw_event):
            fired[event].update(actions)
    events = {*situations, *(event for event, _ in armed), *map(without_unsynced, fired)}
    rows = []
    for event in sorted(events, key=_table_order):
        never_fired = [action for awaited, action in armed if awaited == event and action not in fired[event]]
        rows.append(ItemRow(event, situations.get(event, ""), dict(fired[event]), never_fired))
    return rows


def _table_order(event: str) -> tuple[int, str]:
    """Returns a sort key: crash points without an unsynced change, then those with one, and then all other events."""
    point = crash_point_in(event)
    if point is None:
        return 2, event
    return (1 if point.unsynced else 0), event


def avoided_in(outcomes: Sequence[FinishedRun]) -> list[str]:
    """Returns a phrase for each label that runs have avoided, with the number of those runs."""
    counts = Counter(label for run in _measured(outcomes) for label in run.avoided)
    return [f"{label} (in {count} of {plural(len(outcomes), 'run')})" for label, count in counts.most_common()]


def _topic(event: str) -> str:
    if event in STATUS_EVENTS:
        return "election"
    return SNAPSHOT if _SNAPSHOT_WORDS.search(event) else "other"


def version_notice(outcomes: Sequence[FinishedRun]) -> str | None:
    """Says that the latest build logs events that no earlier one did, which the search then tries first."""
    runs = _measured(outcomes)
    older_runs = [run for run in runs if run.build != runs[-1].build]
    old_events = {event for run in older_runs for event in run.events}
    new_events = {event for run in runs for event in run.events} - old_events
    if not old_events or not new_events:
        return None
    return f"this version has shown {plural(len(new_events), 'event')} that the runs of earlier versions did not"


def describe_run(outcome: FinishedRun) -> str:
    """Returns two lines: what the run tried, and what came of it."""
    if outcome.scenarios:
        return f"run {outcome.number}: scenarios\n  {_describe_verdict(outcome)}; {tally(outcome.scenarios)}"
    faults = plural(sum(outcome.faults.values()), "fault") if outcome.faults else "no faults"
    tried = ["+".join(outcome.choices["workload"]), faults, *outcome.choices["param"]]
    if outcome.main_phase and outcome.main_phase.background:
        tried.append(outcome.main_phase.background)
    facts = f"; {', '.join(add_up([outcome]).facts())}" if outcome.main_phase else ""
    return f"run {outcome.number}: {', '.join(tried)}\n  {_describe_verdict(outcome)}{facts}"


def _describe_verdict(outcome: FinishedRun) -> str:
    if outcome.shortfalls:
        return f"no anomaly, but too few of: {', '.join(outcome.shortfalls)}"
    if outcome.unexpected:
        return outcome.verdict.value
    verdict = "expected failure" if outcome.covered else outcome.verdict.value
    return f"{verdict} ({outcome.reasons[0]})" if outcome.reasons else verdict


def warnings(outcomes: Sequence[FinishedRun], space: SearchSpace) -> Iterator[str]:
    """Yields what a search without a failure has not tested, each with its remedy."""
    runs = _measured(outcomes)
    reached = add_up(outcomes)
    if not reached.seconds:
        if space.scenarios:
            yield "no run has played anything but scenarios yet. Resume the search to try the other faults."
        return
    if failure := calibration_failure(observed(outcomes)):
        yield failure
    if reached.stalled_share > MOSTLY_STALLED:
        yield (
            f"no write was served for {reached.stalled_share:.0%} of the time. If writes should go on during these "
            "faults, require that with --max-outage. Otherwise lower the servers' timeouts, raise --nemesis-interval, "
            "or use a less busy machine."
        )
    if forced := sorted({node for run in runs for node in run.forced}):
        yield (
            f"{', '.join(forced)} did not exit at a stop signal and had to be killed. To test a graceful stop, "
            "check that the signal reaches the server, or raise the grace period."
        )
    roles = describe_roles(space.stored_topology, has_polled_leader=reached.has_leader)
    may_take_snapshots = any(role.has(Has.REPLICAS) for role in roles.values())
    if may_take_snapshots and SNAPSHOT not in reached.events_seen:
        varied = f", beside {', '.join(space.settings)}" if space.settings else ""
        yield (
            "no snapshot was seen in the servers' logs. If they take snapshots, lower the threshold: declare it in the "
            f'client class{varied}, as in `threshold = parameter(10000, safe=(20,), env="THRESHOLD")`, or set it '
            "with --param or in the servers' configuration."
        )
    has_log_events = any(event.startswith(LOG) for run in runs for event in run.events)
    if space.actions and not has_log_events:
        yield "the servers logged nothing during the faults, so triggers had no line to wait for. Raise the log level."
    elif space.kinds and not space.actions:
        yield "no trigger was used: they need kill, power, pause or partition faults on local or container nodes."
    yield from _untried(outcomes, space)


def _untried(outcomes: Sequence[FinishedRun], space: SearchSpace) -> Iterator[str]:
    tried = {name for outcome in outcomes for name in outcome.choices["workload"]}
    if untried := [name for name in space.workloads if name not in tried]:
        yield f"these workloads were not tried: {', '.join(untried)}. Resume the search, or name them with --workload."
    effective = {kind for outcome in outcomes for kind in outcome.faults}
    impossible = (each for outcome in outcomes if outcome.main_phase for each in outcome.main_phase.impossible)
    if unsupported := {each.kind for each in impossible if each.obstacle is Obstacle.UNSUPPORTED} - effective:
        yield f"the system does not support these faults: {', '.join(sorted(unsupported))}."
    if missed := [name for name in space.kinds if name not in effective | unsupported]:
        yield f"these faults never took effect: {', '.join(missed)}. Resume the search, or name them with --nemesis."
