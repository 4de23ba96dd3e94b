"""Says what a search of real nodes, or one of its runs, has reached, and warns of what it has not."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.exploring.real_search.log_events import LOG, POINT, STATUS_EVENTS
from raftstorm.harness.exploring.real_search.space import SearchSpace
from raftstorm.harness.exploring.real_search.timing import calibration_failure, observed
from raftstorm.harness.exploring.trial import Outcome

MOSTLY_STALLED: Final = 0.85
SNAPSHOT: Final = "snapshot"
_SNAPSHOT_WORDS: Final = re.compile(r"(?<!no )snap ?shot(?! isolation)|state transfer|full (re)?sync", re.IGNORECASE)


@dataclass(frozen=True)
class Reached:
    """The sum of some runs' figures."""

    seconds: float
    stalled_share: float
    elections: int
    writes: int
    writes_during_faults: int
    events_seen: dict[str, int]
    """The number of different events: changes of leader, lines that mention a snapshot, and other lines."""
    events_interrupted: dict[str, dict[str, int]]
    """For each event, how often each action hit it."""
    crash_points_seen: int
    crash_points_tried: int

    def facts(self) -> list[str]:
        facts = [
            plural(self.elections, "election"),
            f"{self.writes_during_faults} of {plural(self.writes, 'write')} acknowledged during faults",
            f"{self.stalled_share:.0%} of the time stalled",
            f"{plural(sum(self.events_seen.values()), 'event')} seen, {len(self.events_interrupted)} interrupted",
        ]
        if self.crash_points_seen:
            facts.append(f"{plural(self.crash_points_seen, 'crash point')} seen, {self.crash_points_tried} tried")
        return facts


def add_up(outcomes: Sequence[Outcome]) -> Reached:
    runs = [outcome.reach for outcome in outcomes if outcome.reach]
    seconds = sum(run.seconds for run in runs)
    interrupted: dict[str, dict[str, int]] = {}
    for (event, action), count in sorted(Counter(pair for run in runs for pair in run.interrupted).items()):
        interrupted.setdefault(event, {})[action] = count
    seen = {event for run in runs for event in run.events}
    tried_points = {event for event in interrupted if event.startswith(POINT)}
    points = tried_points | {event for event in seen if event.startswith(POINT)}
    return Reached(
        seconds=round(seconds, 3),
        stalled_share=round(sum(run.stalled_s for run in runs) / seconds, 3) if seconds else 0.0,
        elections=sum(run.elections for run in runs),
        writes=sum(run.writes for run in runs),
        writes_during_faults=sum(run.writes_during_faults for run in runs),
        events_seen=dict(Counter(sorted(map(_topic, seen - points)))),
        events_interrupted={event: actions for event, actions in interrupted.items() if event not in points},
        crash_points_seen=len(points),
        crash_points_tried=len(tried_points),
    )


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
    tried = ["+".join(choices["workload"]), "+".join(choices["nemesis"]) or "no faults", *choices["param"]]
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
    if SNAPSHOT not in reached.events_seen:
        varied = f", beside {', '.join(space.settings)}" if space.settings else ""
        yield (
            "no snapshot was seen in the servers' logs. If they take snapshots, lower the threshold: declare it in the "
            f'client class{varied}, as in `threshold = parameter(10000, safe=(20,), env="THRESHOLD")`, or set it '
            "with --param or in the servers' configuration."
        )
    if reached.stalled_share > MOSTLY_STALLED:
        yield (
            f"no write was served for {reached.stalled_share:.0%} of the time. Lower the servers' election timeout, "
            "raise --nemesis-interval, or use a less busy machine."
        )
    if space.actions and not any(
        event.startswith(LOG) for each in outcomes if each.reach for event in each.reach.events
    ):
        yield "the servers logged nothing during the faults, so triggers had no line to wait for. Raise the log level."
    elif space.kinds and not space.actions:
        yield "no trigger was used: they need kill, power, pause or partition faults on local or container nodes."
    for what, pool, key in (("workloads", space.workloads, "workload"), ("faults", space.kinds, "nemesis")):
        tried = {name for outcome in outcomes for name in outcome.choices[key]}
        tried.update(kind for outcome in outcomes for kind in outcome.faults)  # triggers start faults too
        if untried := [name for name in pool if name not in tried]:
            yield f"these {what} were not tried: {', '.join(untried)}. Resume the search, or name them with --{key}."
