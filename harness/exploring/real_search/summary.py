"""Says what a search of real nodes, or one of its runs, has reached, and warns of what it has not."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.exploring.real_search.items import count_situations, listed_events
from raftstorm.harness.exploring.real_search.log_events import LOG, STATUS_EVENTS, crash_point_in
from raftstorm.harness.exploring.real_search.reach import Reach, connection_name
from raftstorm.harness.exploring.real_search.space import SearchSpace
from raftstorm.harness.exploring.real_search.timing import calibration_failure, observed
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.run.config.plugin_selection import BETWEEN_NODES

MOSTLY_STALLED: Final = 0.85
SNAPSHOT: Final = "snapshot"
_SNAPSHOT_WORDS: Final = re.compile(r"(?<!no )snap ?shot(?! isolation)|state transfer|full (re)?sync", re.IGNORECASE)


@dataclass
class FamilyTotal:
    episodes: int = 0
    complete: int = 0
    """In this many episodes, all faults took effect and the trigger fired."""
    seconds: float = 0.0


class ItemRow(NamedTuple):
    """One event of the list, with the actions that struck at it, and those that only waited for it."""

    event: str
    situation: str
    fired: dict[str, int]
    never_fired: list[str]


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
    """The number of different events: changes of leader, lines that mention a snapshot, and other lines."""
    events_interrupted: dict[str, dict[str, int]]
    """For each event, how often each action hit it."""
    crash_points_seen: int
    crash_points_tried: int
    disk_calls_seen: int
    """The crash points had this many different pairs of a call and a file."""
    disk_calls_tried: int
    families: dict[str, FamilyTotal]

    def facts(self) -> list[str]:
        episodes = sum(total.episodes for total in self.families.values())
        return [
            *([plural(episodes, "episode")] if episodes else []),
            *([plural(self.elections, "election")] if self.has_leader else []),
            plural(self.writes, "write"),
            f"no writes for {self.stalled_share:.0%} of the time",
        ]

    def coverage(self) -> str:
        """Says how many families of episodes took effect, and how many crash points and events were struck at."""
        figures = {
            "families of episodes": (sum(total.complete > 0 for total in self.families.values()), len(self.families)),
            "crash points by call and file": (self.disk_calls_tried, self.disk_calls_seen),
            "events": (len(self.events_interrupted), sum(self.events_seen.values())),
        }
        return ", ".join(f"{tried} of {known} {what}" for what, (tried, known) in figures.items() if known)


def add_up(outcomes: Sequence[Outcome]) -> Reached:
    runs = [outcome.reach for outcome in outcomes if outcome.reach]
    seconds = sum(run.seconds for run in runs)
    interrupted: dict[str, dict[str, int]] = {}
    for (event, action), count in sorted(Counter(pair for run in runs for pair in run.interrupted).items()):
        interrupted.setdefault(event, {})[action] = count
    seen = {event for run in runs for event in run.events} | interrupted.keys()
    tried_points = {event for event in interrupted if crash_point_in(event)}
    points = tried_points | {event for event in seen if crash_point_in(event)}
    return Reached(
        seconds=round(seconds, 3),
        stalled_share=round(sum(run.stalled_s for run in runs) / seconds, 3) if seconds else 0.0,
        has_leader=any(run.followers or run.elections for run in runs),
        elections=sum(run.elections for run in runs),
        writes=sum(run.writes for run in runs),
        writes_during_faults=sum(run.writes_during_faults for run in runs),
        events_seen=dict(Counter(sorted(map(_topic, seen - points)))),
        events_interrupted={event: actions for event, actions in interrupted.items() if event not in points},
        crash_points_seen=len(points),
        crash_points_tried=len(tried_points),
        disk_calls_seen=len({listed_events(point)[0] for point in points}),
        disk_calls_tried=len({listed_events(point)[0] for point in tried_points}),
        families=_family_totals(runs),
    )


def _family_totals(runs: Sequence[Reach]) -> dict[str, FamilyTotal]:
    totals = {family: FamilyTotal() for run in runs for family in run.families}
    for played in (played for run in runs for played in run.episodes):
        total = totals.setdefault(played.family, FamilyTotal())
        total.episodes += 1
        total.complete += played.complete
        total.seconds = round(total.seconds + played.seconds, 3)
    return dict(sorted(totals.items()))


def item_rows(outcomes: Sequence[Outcome]) -> list[ItemRow]:
    """Returns a row for each listed event. Pairs of call and file come first, and log events last."""
    runs = observed(outcomes)
    situations = count_situations(runs)
    armed = {pair for run in runs for pair in run.reach.armed}
    rows = {event: ItemRow(event, "", {}, []) for event, _ in armed}
    rows |= {event: ItemRow(event, counts.most_common(1)[0][0], {}, []) for event, counts in situations.items()}
    for seen, action in sorted(pair for run in runs for pair in run.reach.interrupted):
        general, *particular = listed_events(seen)
        for event in (general, *filter(rows.__contains__, particular)):
            fired = rows.setdefault(event, ItemRow(event, "", {}, [])).fired
            fired[action] = fired.get(action, 0) + 1
    for event, action in sorted(armed):
        if action not in rows[event].fired:
            rows[event].never_fired.append(action)
    return sorted(rows.values(), key=_position)


def _position(row: ItemRow) -> tuple[bool, bool, str]:
    point = crash_point_in(row.event)
    return point is None, point is not None and bool(point.unsynced), row.event


def service_coverage(outcomes: Sequence[Outcome], space: SearchSpace) -> Iterator[str]:
    """Yields a line for each role and connection of an application: the faults that hit it, and those that did not."""
    runs = [outcome.reach for outcome in outcomes if outcome.reach]
    if not space.keeps_data_elsewhere or any(run.followers for run in runs):
        return
    calls = sorted({*space.dependencies, *(pair for run in runs for pair in run.connections)})
    places: dict[str, Sequence[str]] = {role: [role] for role in space.roles.values()}
    places |= {connection_name(pair): pair for pair in calls}
    for place, roles in places.items():
        hit = sorted({name for run in runs for name in run.hits.get(place, ())})
        kinds = [name for name, kind in space.kinds.items() if (kind.needs in BETWEEN_NODES) == (len(roles) == 2)]
        missed = [name for name in kinds if name not in hit and any(space.can_target(name, role) for role in roles)]
        yield f"{place}: {', '.join(hit) or 'no fault'}" + (f" (not: {', '.join(missed)})" if missed else "")


def avoided_in(outcomes: Sequence[Outcome]) -> list[str]:
    """Says what some runs have left out, and how many."""
    counts = Counter(label for outcome in outcomes if outcome.reach for label in outcome.reach.avoided)
    return [f"{label} (in {count} of {plural(len(outcomes), 'run')})" for label, count in counts.most_common()]


def _topic(event: str) -> str:
    if event in STATUS_EVENTS:
        return "election"
    return SNAPSHOT if _SNAPSHOT_WORDS.search(event) else "other"


def version_notice(outcomes: Sequence[Outcome]) -> str | None:
    """Says that the latest build logs events that no earlier one did, which the search then tries first."""
    runs = [outcome.reach for outcome in outcomes if outcome.reach]
    earlier = {event for run in runs if run.build != runs[-1].build for event in run.events}
    new = {event for run in runs if run.build == runs[-1].build for event in run.events} - earlier
    if not earlier or not new:
        return None
    return f"this version has shown {plural(len(new), 'event')} that the runs of earlier versions did not"


def describe_run(outcome: Outcome) -> str:
    """Returns two lines: what the run tried, and what came of it."""
    choices = outcome.choices
    faults = plural(sum(outcome.faults.values()), "fault") if outcome.faults else "no faults"
    tried = ["+".join(choices["workload"]), faults, *choices["param"]]
    if outcome.reach and outcome.reach.background:
        tried.append(outcome.reach.background)
    verdict = "expected failure" if outcome.expected and not outcome.findings else outcome.verdict.value
    if outcome.shortfalls:
        verdict = f"no anomaly, but too few of: {', '.join(outcome.shortfalls)}"
    elif outcome.reasons and not outcome.findings:
        verdict += f" ({outcome.reasons[0]})"
    facts = f"; {', '.join(add_up([outcome]).facts())}" if outcome.reach else ""
    return f"run {outcome.number}: {', '.join(tried)}\n  {verdict}{facts}"


def warnings(outcomes: Sequence[Outcome], space: SearchSpace) -> Iterator[str]:
    """Yields what a search without a failure has not tested, each with its remedy."""
    reached = add_up(outcomes)
    if not reached.seconds:
        return
    if failure := calibration_failure(observed(outcomes)):
        yield failure
    if forced := sorted({node for each in outcomes if each.reach for node in each.reach.forced}):
        yield (
            f"{', '.join(forced)} did not exit at a stop signal and had to be killed. To test a graceful stop, "
            "check that the signal reaches the server, or raise the grace period."
        )
    if SNAPSHOT not in reached.events_seen and (reached.has_leader or not space.keeps_data_elsewhere):
        varied = f", beside {', '.join(space.settings)}" if space.settings else ""
        yield (
            "no snapshot was seen in the servers' logs. If they take snapshots, lower the threshold: declare it in the "
            f'client class{varied}, as in `threshold = parameter(10000, safe=(20,), env="THRESHOLD")`, or set it '
            "with --param or in the servers' configuration."
        )
    if reached.stalled_share > MOSTLY_STALLED:
        yield (
            f"no write was served for {reached.stalled_share:.0%} of the time. Lower the servers' timeouts, "
            "raise --nemesis-interval, or use a less busy machine."
        )
    if space.actions and not any(
        event.startswith(LOG) for each in outcomes if each.reach for event in each.reach.events
    ):
        yield "the servers logged nothing during the faults, so triggers had no line to wait for. Raise the log level."
    elif space.kinds and not space.actions:
        yield "no trigger was used: they need kill, power, pause or partition faults on local or container nodes."
    yield from _untried(outcomes, space)


def _untried(outcomes: Sequence[Outcome], space: SearchSpace) -> Iterator[str]:
    tried = {name for outcome in outcomes for name in outcome.choices["workload"]}
    if untried := [name for name in space.workloads if name not in tried]:
        yield f"these workloads were not tried: {', '.join(untried)}. Resume the search, or name them with --workload."
    effective = {kind for outcome in outcomes for kind in outcome.faults}
    if untried := [name for name in space.kinds if name not in effective]:
        yield f"these faults never took effect: {', '.join(untried)}. Resume the search, or name them with --nemesis."
