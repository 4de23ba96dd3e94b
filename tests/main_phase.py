"""Ends a short real run by what it has done, and not only by the clock.

On a busy machine, a run of a second or two may complete too few operations for a verdict. With `extend_main_phase`, it
continues past its time limit until every fault has been healed, and every workload has since met its minimum counts.
An idle machine gets there within the time limit. It suits only runs whose faults all heal and whose clients succeed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from raftstorm.checkers.coverage.stats import Statistics
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.main_phase import MainPhase
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.fault import stage_of
from raftstorm.harness.plugins.generator.base import Context, Generator, Step
from raftstorm.harness.plugins.generator.timing import TimeLimit
from raftstorm.harness.plugins.system import traits

MIN_OPERATIONS = 50
"""In all workloads together, because some require only one operation of each kind."""
MAX_EXTENSION_S = 60
"""After this, the run ends anyway, and the test fails with its verdict."""


def extend_main_phase(patch: Callable[[object, str, object], None] = setattr) -> None:
    """In the test's own process, pass `monkeypatch.setattr`. For a subprocess, use `processes.run_extended`."""
    patch(MainPhase, "operations", _operations)


def _operations(main: MainPhase) -> Generator:
    plan, mix = main._plan, main.parts.mix
    assert not (plan.script and plan.script.operations), "scripted operations cannot be extended"
    evidence = Evidence(plan, mix.owner)
    main.parts.recorder.subscribe(evidence.observe)
    timed = mix.main()
    assert isinstance(timed, TimeLimit)
    extended = gen.time_limit(plan.experiment.time_limit + MAX_EXTENSION_S, timed.generator)
    ends_ns = main._world.now() + plan.experiment.time_limit * NS
    return Until(lambda now_ns: now_ns >= ends_ns and evidence.is_enough(), extended)


class Evidence:
    """Tracks the faults, and the operations that have succeeded since the last of their events."""

    def __init__(self, plan: Plan, owner: Callable[[Invocation], int | None]) -> None:
        options = plan.experiment.workload_options(traits(plan.system))
        self._owner = owner
        self._minimum = Counter[tuple[int | None, str]]()
        for number, workload in enumerate(plan.workloads):
            for checker in workload.checkers(options):
                if isinstance(checker, Statistics):
                    self._minimum.update({(number, f): count for f, count in checker.minimum.items()})
        self._succeeded = Counter[tuple[int | None, str]]()
        rolling = sum(len(plan.node_names) for kind in plan.kinds.values() if stage_of(kind))
        self._scheduled = len(plan.script.faults) if plan.script else rolling or int(bool(plan.kinds))
        self._active: set[str] = set()
        self._healed = 0

    def observe(self, event: Event) -> None:
        if event.fault is not None:
            self._succeeded.clear()
            action = event.value["action"]
            if (action, event.type) in (("begin", EventType.FAIL), ("end", EventType.OK)):
                self._active.discard(event.fault)
                self._healed += action == "end"
            else:
                self._active.add(event.fault)
        elif event.process != NEMESIS and event.type is EventType.OK:
            self._succeeded[self._owner(Invocation(f=event.f, key=event.key, value=event.value)), event.f] += 1

    def is_enough(self) -> bool:
        healed = not self._active and self._healed >= self._scheduled
        return healed and self._succeeded >= self._minimum and self._succeeded.total() >= MIN_OPERATIONS


@dataclass(frozen=True)
class Until:
    is_done: Callable[[int], bool]
    generator: Generator

    def next(self, context: Context) -> Step:
        step = None if self.is_done(context.time) else self.generator.next(context)
        return (step[0], Until(self.is_done, step[1])) if isinstance(step, tuple) else step

    def update(self, context: Context, event: Event) -> Generator:
        return Until(self.is_done, self.generator.update(context, event))
