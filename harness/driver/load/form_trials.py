"""Tries each of a client's forms before the first fault, with a few operations of a workload on keys of their own.

`find_supported` does that outside the history, where the errors of an unsupported form would look like an outage.
`record` repeats it in the history for the forms that work. The workload's checkers then judge the results, and nothing
overwrites those keys before the final reads.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import count
from statistics import median
from typing import Final

import msgspec

from raftstorm.checkers.cluster.responses import ResponseClass, classify, error_code
from raftstorm.checkers.cluster.silences import Kind, kind_of
from raftstorm.checkers.coverage.form_coverage import FormCoverage
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.recovery.probes import DRAWS
from raftstorm.harness.driver.recovery.recovery_wait import FINAL_CALL_TIMEOUT_S
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.client import Client, Invocation
from raftstorm.harness.plugins.forms import (
    CURRENT_CALL,
    UNSUPPORTED,
    Call,
    FormChooser,
    Pins,
    families_of,
    select_forms,
)
from raftstorm.harness.plugins.generator import Context, Generator, Rng
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.world import Future, World
from raftstorm.harness.world.sync import gather
from raftstorm.results.storage.masking import mask

FIRST_KEY: Final = 900_000_000
KEYS_PER_TRIAL: Final = 100
UPDATES_PER_KIND: Final = 2
"""The first update creates a key, and the second changes it."""
MAX_UPDATES: Final = 8
ATTEMPTS: Final = 3
RETRY_S: Final = 0.1

Send = Callable[[Invocation], Awaitable[Event]]


class FormTrials:
    def __init__(self, plan: Plan, world: World) -> None:
        self._plan, self._world = plan, world
        self._names = select_forms(plan.system, plan.experiment.forms)
        self.chooser = FormChooser(self._names, world.random("forms").getrandbits(64), world.now)
        declared = {name for family in families_of(plan.system).values() for name in family.table}
        self.coverage = FormCoverage(len(declared), plain=[names[0] for names in self._names.values()])
        self.working: dict[str, list[Pins]] = {}
        """For each workload, the choices that have worked."""
        self._nodes: Sequence[Node] = ()
        self.accepted: set[str] = set()
        self._update_times_s: list[float] = []
        options = plan.experiment.workload_options(traits(plan.system))
        self._options = replace(options, call_timeout_s=max(options.call_timeout_s, FINAL_CALL_TIMEOUT_S))
        self._mix = WorkloadMix(plan.workloads, plan.experiment, self._options)
        self._first_keys, self._draws = count(FIRST_KEY, KEYS_PER_TRIAL), count()

    @property
    def update_s(self) -> float:
        """How long an update usually takes if no other is in progress, or 0 if none was tried."""
        return median(self._update_times_s or [0.0])

    async def find_supported(self, nodes: Sequence[Node], timeout_s: float) -> Plan:
        """Leaves out the forms that do not work. Returns the plan without unsupported workloads. Raises CannotRun.

        The plain forms get `timeout_s` to start working."""
        plan, dropped = self._plan, self.coverage.unsupported_workloads
        nodes = self._nodes = [node for node in nodes if node.name in plan.topology.client_nodes]
        deadline_ns = self._world.now() + timeout_s * NS
        for workload in plan.workloads if self._names else ():
            client = workload.client(plan.system, nodes, self._options)(self._world, 0)
            try:
                await self._try_workload(workload.name, client, deadline_ns)
            finally:
                CURRENT_CALL.set(None)
                await client.close()
        kept = [workload for workload in plan.workloads if workload.name not in dropped]
        if not kept:
            name, error = dropped.popitem()
            raise CannotRun(f"The workload {name} cannot run, because its plain form is {error}.")
        experiment = msgspec.structs.replace(plan.experiment, workload=tuple(each.name for each in kept))
        return replace(plan, workloads=kept, experiment=experiment) if dropped else plan

    async def _try_workload(self, workload: str, client: Client, deadline_ns: float) -> None:
        """Only a call shows which families it uses, and one form may lead to a family that the others do not use."""
        reached: dict[str, Pins] = {}
        if error := await self._try(workload, client, {}, reached, deadline_ns):
            if error_code(error) == UNSUPPORTED:
                self.coverage.unsupported_workloads[workload] = error
            elif repeated := self._repeated_error():
                raise CannotRun(f"The workload {workload} cannot run: {repeated}.")
            return  # any other error is no fault of a form, and the run will report it
        self.working[workload] = [{}] if reached else []
        done = set[str]()
        while family := next((each for each in reached if each not in done), None):
            done.add(family)
            for name in self._names[family][1:]:
                pins = {**reached[family], family: name}
                if error := await self._try(workload, client, pins, reached):
                    reasons = self.coverage.unsupported if error_code(error) == UNSUPPORTED else self.coverage.failing
                    reasons[name] = error
                    self._names[family].remove(name)
                    if name in self.coverage.failing and await self._try(workload, client, {}, {}, deadline_ns):
                        reasons[name] += ". After that, plain requests failed too, and no further form was tried"
                        for names in self._names.values():
                            names[1:] = [each for each in names[1:] if each in self.accepted]
                        return
                else:
                    self.working[workload].append(pins)

    async def _try(
        self, workload: str, client: Client, pins: Pins, reached: dict[str, Pins], until_ns: float = 0
    ) -> str | None:
        """Returns the error with which some forms keep failing, if any. Adds the families that they have `reached`."""

        async def send(invocation: Invocation) -> Event:
            CURRENT_CALL.set(call := Call(self.chooser, pins=pins))
            began_ns, result = self._world.now(), await client.invoke(invocation)
            if result.type is EventType.OK:
                self.accepted.update(call.forms)
                if not _kind(invocation).read_only:
                    self._update_times_s.append((self._world.now() - began_ns) / NS)
            for family in list(call.families):
                reached.setdefault(family, pins)
            value = invocation.value if result.value is None else result.value
            outcome = {name: getattr(result, name) for name in ("type", "actual", "error", "refused")}
            return msgspec.structs.replace(_invoke_event(invocation), value=value, **outcome)

        with suppress(Exception):  # a bug in the client recurs in the history, where it is reported
            for attempt in count(1):
                error = await self._exercise(workload, send)
                is_last = attempt >= ATTEMPTS and (self._world.now() > until_ns or self._repeated_error())
                if error is None or error_code(error) == UNSUPPORTED or is_last:
                    return error and mask(error, foreign=True).rstrip(".")
                await self._world.sleep(RETRY_S)
        return None

    def _repeated_error(self) -> str | None:
        repeated = traits(self._plan.system).repeated_error
        return next(filter(None, map(repeated, self._nodes)), None) if repeated else None

    async def record(
        self, interpreter: Interpreter, recorder: Recorder, mix: WorkloadMix, is_stopped: Callable[[], bool]
    ) -> None:
        """Sends each working form as probes, through an interpreter that is running without load."""
        responses: dict[int | str, Future[Event]] = {}

        def observe(event: Event) -> None:
            if event.process in responses and event.type is not EventType.INVOKE:
                del self.chooser.pins[event.process]
                if not (response := responses.pop(event.process)).done():
                    response.set_result(event)

        async def send(thread: int, pins: Pins, invocation: Invocation) -> Event:
            own = range(thread, thread + 1)
            await self._world.until(lambda: interpreter.free_processes(own) or is_stopped(), every_s=RETRY_S / 10)
            free = interpreter.free_processes(own)
            if not free:
                return _invoke_event(invocation)  # which counts as a failure
            self.chooser.pins[free[0]], responses[free[0]] = pins, self._world.future()
            interpreter.interject(msgspec.structs.replace(invocation, process=free[0]))
            return await responses[free[0]]

        async def work(workload: str, thread: int, waiting: Iterator[Pins]) -> None:
            for pins in waiting:
                if all(name in self._names[family] for family, name in pins.items()):
                    await self._exercise(workload, partial(send, thread, pins))

        recorder.subscribe(observe)
        queues = {workload: iter(choices) for workload, choices in self.working.items()}
        workers = {str(thread): work(name, thread, queues[name]) for name in queues for thread in mix.threads(name)}
        await gather(self._world, workers, name="forms")

    async def _exercise(self, workload: str, send: Send) -> str | None:
        """Sends each kind of update to a new key, with a read after each. Returns the first error."""
        generator, done = self._mix.probes(workload, next(self._first_keys)), Counter[Kind]()
        for wants_read in (False, True) * MAX_UPDATES:
            if generator is None or (step := self._draw(generator, done, wants_read)) is None:
                if wants_read:
                    continue
                break
            invocation, generator = step
            for _ in range(ATTEMPTS * len(self._plan.node_names)):
                response = await send(invocation)
                if (found := classify(response)) is not ResponseClass.REDIRECTED:
                    break
            if found in (ResponseClass.FAILED, ResponseClass.REDIRECTED):
                return response.error or "failed"
            done[_kind(invocation)] += found is ResponseClass.TOOK_EFFECT
            for event in (_invoke_event(invocation), msgspec.structs.replace(response, process=0)):
                generator = generator.update(self._context(), event)
        return None

    def _draw(self, generator: Generator, done: Counter[Kind], wants_read: bool) -> tuple[Invocation, Generator] | None:
        for _ in range(DRAWS):
            if not isinstance(step := generator.next(self._context()), tuple):
                break
            kind = _kind(step[0])
            if kind.read_only == wants_read and (wants_read or done[kind] < UPDATES_PER_KIND):
                return step
        return None

    def _context(self) -> Context:
        rng = Rng(self.chooser.seed, next(self._draws))
        return Context(self._world.now(), free=1, all=1, processes=(0,), concurrency=1, rng=rng)


def _kind(invocation: Invocation) -> Kind:
    return kind_of("", invocation.f, invocation.value, invocation.read)


def _invoke_event(sent: Invocation) -> Event:
    return Event(index=0, time=0, process=0, type=EventType.INVOKE, f=sent.f, key=sent.key, value=sent.value)
