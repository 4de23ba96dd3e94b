"""Runs the trials of one reduction, decides which of them show its failure, and records what its schedule produces."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from raftstorm.harness.exploring.bugs import UNCLASSIFIED, Occurrence, occurrences_in
from raftstorm.harness.exploring.real_search.trials import RealTrials
from raftstorm.harness.exploring.real_search.worker import RealTrial
from raftstorm.harness.exploring.real_shrink import trials as shrinking
from raftstorm.harness.exploring.real_shrink.candidate import Schedule
from raftstorm.harness.exploring.real_shrink.episodes import split_episodes
from raftstorm.harness.exploring.real_shrink.search import Shrunk
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.schedules import write_script
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.nightly.journal_entry import ShortSchedule

KNOWN_SHARE: Final = 0.5
"""A schedule that produces a symptom less often than this may only set off a second bug now and then."""


@dataclass
class ReductionTrials:
    """Runs the shrinker's trials as variants of the run that failed, and keeps their outcomes."""

    trials: RealTrials
    template: RealTrial
    folder: Path
    source: Occurrence
    known: Sequence[ShortSchedule]
    results: list[tuple[Schedule, RealTrial, Outcome]] = field(default_factory=list)

    @property
    def concurrency(self) -> int:
        return self.trials.jobs

    def run(
        self, tasks: Iterable[shrinking.Trial], tick: Callable[[], object], /
    ) -> Iterator[tuple[shrinking.Trial, shrinking.Outcome]]:
        """A trial that needs more than one that has just failed is cancelled, and yields nothing."""
        started = {task.number: task for task in tasks}
        waiting = dict(started)
        for trial, outcome in self.trials.run((self._trial(started[n]) for n in started if n in waiting), tick):
            task = started[trial.number]
            waiting.pop(trial.number, None)
            self.results.append((task.schedule, trial, outcome))
            shown = self.reproductions(outcome)
            title = next((each.group.title for each in (*shown, *occurrences_in([outcome]))), "")
            result = shrinking.Outcome(outcome.verdict, bool(shown), title, "".join(outcome.reasons[:1]), trial.path)
            shows_more = any(map(self._is_another_bug, occurrences_in([outcome])))
            episode = next((each.finding.episode for each in shown), None)
            if shown and not shows_more:
                for number in [number for number, other in waiting.items() if _needs_more(other, task)]:
                    self.trials.cancel(waiting.pop(number).number)
            yield task, replace(result, shows_more=shows_more, symptoms=len(outcome.findings), episode=episode)
        yield from ((task, shrinking.Outcome(interrupted=True)) for task in waiting.values())

    def _trial(self, task: shrinking.Trial) -> RealTrial:
        schedule = task.schedule
        choices = self.template.choices | {
            "nemesis": list(schedule.script.kinds),
            "time-limit": shrinking.time_limit_s(schedule),
            "final-restart": schedule.final_restart,
        }
        path = self.folder / f"run-{self.template.number}-trial-{task.number}"
        return replace(self.template, number=task.number, choices=choices, script=schedule.script, path=path)

    def outcomes_like(self, schedule: Schedule) -> list[Outcome]:
        """Returns the outcomes of the trials with the same episodes, whatever their repetitions and background."""
        names = _foreground(schedule)
        return [outcome for other, _, outcome in self.results if _foreground(other) == names]

    def new_failures(self, earlier: Sequence[Outcome]) -> Iterator[tuple[RealTrial, Outcome]]:
        """Yields the first trial with each failure that is like none of the earlier runs'."""
        seen = [each.failure for each in occurrences_in(earlier)]
        for _, trial, outcome in self.results:
            shown = [each.failure for each in occurrences_in([outcome])]
            if not all(any(map(failure.is_related, seen)) for failure in shown):
                seen += shown
                yield trial, outcome

    def reproductions(self, outcome: Outcome) -> list[Occurrence]:
        """Returns the failures that have the source's name, or else those that are like it and no known bug's."""
        target = self.source.specific or self.source.failure
        alike = [*filter(self._is_alike, occurrences_in([outcome]))]
        named = [each for each in alike if any(map(target.has_name_of, each.group.symptoms))]
        return named or [each for each in alike if not self._is_known(each.failure)]

    def _is_alike(self, other: Occurrence) -> bool:
        """One bug shows as related anomalies, such as a counter too high or too low, or as one in two workloads."""
        target = self.source.failure
        is_same_kind = bool(other.failure.workload) and other.failure.kind == target.kind
        harms = {triggers.harm_of(each) for each in (target, other.failure)}
        # A counter, for one, has no name for a lost write.
        could_be_any = UNCLASSIFIED in (target.kind, other.failure.kind) and harms == {triggers.Harm.WRONG_DATA}
        # What a crash leaves in a file is random, and so is the error of the server that reads it.
        could_be_any |= target.cannot_restart and other.failure.cannot_restart
        is_related = is_same_kind or could_be_any or any(map(target.is_related, other.group.symptoms))
        return is_related and bool(other.specific) == bool(self.source.specific)

    def _is_another_bug(self, other: Occurrence) -> bool:
        """Wrong data in a second workload is more likely to be the same bug."""
        harms = {triggers.harm_of(each.failure) for each in (other, self.source)}
        is_like = len(harms) == 1 and bool(other.specific) == bool(self.source.specific)
        return not is_like or any(schedule.target.has_name_of(other.failure) for schedule in self.known)

    def _is_known(self, symptom: Failure) -> bool:
        return any(schedule.share_of(symptom) >= KNOWN_SHARE for schedule in self.known)


def _episode_names(schedule: Schedule) -> list[str]:
    return [*dict.fromkeys(episode.kind for episode in split_episodes(schedule.script))]


def _foreground(schedule: Schedule) -> set[str]:
    """Returns the kinds of episode, without the background unless there is nothing else."""
    episodes = split_episodes(schedule.script)
    return {each.kind for each in episodes if not each.is_background} or {each.kind for each in episodes}


def _needs_more(trial: shrinking.Trial, other: shrinking.Trial) -> bool:
    return len(_episode_names(trial.schedule)) > len(_episode_names(other.schedule))


def short_schedule(occurrence: Occurrence, shrunk: Shrunk, runner: ReductionTrials) -> ShortSchedule:
    names = _episode_names(shrunk.schedule)
    outcomes = runner.outcomes_like(shrunk.schedule)
    counts: Counter[Failure] = Counter()
    for outcome in outcomes:
        counts.update({finding.failure for finding in outcome.findings})
    reproductions = [each for outcome in outcomes for each in runner.reproductions(outcome)]
    common = set.intersection(*({*each.after} for each in reproductions)) or {triggers.FAULT}
    played = occurrence.outcome.reach.episodes if occurrence.outcome.reach else ()
    labels = next((each.labels for each in played if each.name in names), occurrence.suspect if names else {})
    return ShortSchedule(
        failure=occurrence.failure,
        text=write_script(shrunk.schedule.script) if names else "",
        options={},
        size=str(shrunk.schedule),
        failed=shrunk.rate.failed,
        runs=shrunk.rate.runs,
        recipe=shrunk.schedule.recipe,
        episodes=tuple(names),
        circumstances=tuple(sorted(common if names or shrunk.schedule.final_restart else [triggers.NO_FAULT])),
        symptoms=tuple((symptom, round(count / len(outcomes), 2)) for symptom, count in counts.most_common()),
        labels=dict(labels) if occurrence.finding.spoils else {},
        needs_strict_power=shrunk.needs_strict_power,
        specific=occurrence.specific if 2 * shrunk.rate.failed >= shrunk.rate.runs else None,
    )
