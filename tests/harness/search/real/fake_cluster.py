"""Plays a search's schedules on paper. An event occurs only in its situation, and only an armed trigger sees it."""

from collections import Counter, defaultdict

import msgspec

from raftstorm.checkers.faults.crash_points import read_crash_point
from raftstorm.harness.episodes.labels import blamed_labels_of
from raftstorm.harness.nemesis.commands import Inject, Load
from raftstorm.harness.nemesis.program import Sleep, Until
from raftstorm.harness.search.real.measurement import awaited_by
from raftstorm.harness.search.real.situations import CATCH_UP, ELECTION, START_UP, STEADY
from raftstorm.harness.search.real.strategy import RealStrategy
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.bugs.main_phase import MainPhase, Played, WriteOutage

EVENTS = {
    STEADY: ["disk sync wal", "disk write wal"],
    ELECTION: ["disk write vote", "disk sync vote; unsynced: truncation of vote", "log became leader"],
    START_UP: ["disk truncate wal", "disk create lock", "log replaying"],
    CATCH_UP: ["disk rename snap", "disk sync wal; unsynced: new data of snap", "log installing snapshot"],
}
CRASHES = ("kill", "power", "terminate")
SNAPSHOT_WRITES = 30
OVERHEAD_S = 8


def matches(step, event):
    if "points" not in step:
        return step["on"] == event
    point, wanted = read_crash_point(event.removeprefix("disk ")), read_crash_point(step["points"][0])
    return (point.call, point.path) == (wanted.call, wanted.path) and {*wanted.unsynced} <= {*point.unsynced}


class FakeRun:
    def __init__(self, task, followers, total_crash_s):
        self.task, self.followers, self.total_crash_s = task, followers, total_crash_s
        self.seen, self.fired, self.armed = defaultdict(Counter), [], {}
        self.missed_writes = Counter()
        self.episodes, self.elections, self.rate = [], 0, task.choices.get("rate") or 100

    def occur(self, situation):
        for event in EVENTS[situation]:
            self.seen[event][situation] += 1
            for trigger, step in [*self.armed.items()]:
                if matches(step, event):
                    self.fired.append((event, self.armed.pop(trigger)["do"]))

    def begin(self, name, span):
        fault = span.fault
        if span.episode:
            self.episodes.append([span.episode, 1.0])
        if fault.kind == "trigger":
            self.armed[name] = fault.exact["steps"][0]
        elif fault.kind in (*CRASHES, "partition", "pause"):
            self.missed_writes[name] = 0
        if fault.kind in CRASHES and fault.variant == "all":
            self.episodes[-1][1] += self.total_crash_s

    def end(self, name, span):
        fault = span.fault
        if (span.end_when.fired or fault.kind != "trigger") and (self.rate or self.armed):
            self.occur(STEADY)
        self.armed.pop(name, None)
        if fault.kind in CRASHES:
            self.occur(START_UP)
        if self.missed_writes.pop(name, 0) >= SNAPSHOT_WRITES and "threshold=2" in self.task.choices["param"]:
            self.occur(CATCH_UP)

    def play(self):
        spans = {span.fault.id: span for span in self.task.script.numbered().spans}
        for step in self.task.script.program():
            if isinstance(step, Sleep):
                self.missed_writes.update(dict.fromkeys(self.missed_writes, step.seconds * self.rate / 2))
                if self.episodes:
                    self.episodes[-1][1] += step.seconds
            elif isinstance(step, Load):
                self.rate = step.per_second
            elif isinstance(step, Until):
                assert self.rate or not step.writes, "it waits for writes that no client sends"
                self.missed_writes.update(dict.fromkeys(self.missed_writes, step.writes))
                away = [f"{spans[name].fault.variant} {spans[name].fault.exact}" for name in self.missed_writes]
                if self.followers and step.new_leader and any("leader" in each for each in away):
                    self.elections += 1
                    self.occur(ELECTION)
            else:
                (self.begin if isinstance(step, Inject) else self.end)(step.id, spans[step.id])
        assert self.rate == (self.task.choices.get("rate") or 100), "the load was not restored"
        return self.outcome()

    def outcome(self):
        task, seconds = self.task, sum(seconds for _, seconds in self.episodes)
        planned = {episode.name: episode for episode in task.episodes}
        played = [(planned.get(name), name, seconds) for name, seconds in self.episodes]
        is_planned = not task.is_for_shrinker
        main_phase = MainPhase(
            seconds=seconds,
            writes=round(100 * seconds),
            elections=self.elections,
            followers=self.followers,
            failovers_s=(0.5,) * self.elections,
            episodes=tuple(
                Played(e.family, name, seconds, True, e.choices, blamed_labels_of(e), WriteOutage(0.5, False))
                for e, name, seconds in played
                if e
            ),
            **{name: getattr(task, name) for name in ("background", "cells", "avoided", "families") if is_planned},
            events={event: dict(counts) for event, counts in self.seen.items()},
            armed=tuple(pair for fault in task.script.faults for pair in awaited_by(fault.exact or {})),
            interrupted=tuple(self.fired),
        )
        faults = dict(Counter(fault.kind for fault in task.script.faults))
        return result_of(
            task, outcome=Outcome.VALID, main_phase=main_phase, faults=faults, seconds=seconds + OVERHEAD_S
        )


def search(space, runs, earlier=(), *, followers=2, total_crash_s=0, first_seed=100):
    """Returns the new runs and all outcomes. Each run is planned from the outcomes alone, as after --resume."""
    tasks, outcomes = [], list(earlier)
    for number in range(len(outcomes), len(outcomes) + runs):
        tasks.append(RealStrategy(space, outcomes).task(number, first_seed + number))
        outcomes.append(FakeRun(tasks[-1], followers, total_crash_s).play())
    return tasks, outcomes


def result_of(task, **fields):
    return msgspec.structs.replace(task.unchecked(), **fields)
