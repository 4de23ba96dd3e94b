"""Plays scripts of requests on one cluster, each on new keys, and so finds the smallest that shows an anomaly."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from contextlib import AsyncExitStack, closing, nullcontext, suppress
from secrets import token_hex
from subprocess import DEVNULL, PIPE
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.checker import Budget, OutOfTime, Recording
from raftstorm.checkers.cluster.leadership import leader_of
from raftstorm.checkers.events import Event, EventWithRequests
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import History
from raftstorm.harness import plugins
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.checking.stored_run import check_workload
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.turns import BLOCKED_S, InTurn
from raftstorm.harness.driver.recorder import MemoryRecorder
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import CannotRun, RaftstormError
from raftstorm.harness.nemesis.commands import Stop, load_kinds
from raftstorm.harness.nemesis.nemesis import Nemesis
from raftstorm.harness.nemesis.program import play
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.stated_promises import unawaited_nodes
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import keys_of
from raftstorm.harness.plugins.forms import FormChooser, select_forms
from raftstorm.harness.plugins.system import Definite, Indefinite, traits
from raftstorm.harness.run.progress import REFRESH_S, Progress, quiet_display
from raftstorm.harness.run.real.client_paths import client_paths
from raftstorm.harness.run.real.deploy import Deployment, deploy
from raftstorm.harness.run.real.exit_watcher import ExitWatcher
from raftstorm.harness.run.real.startup import complete_startup, startup_timeout_s, wait_whole
from raftstorm.harness.run.real.wake_up import WakeUp
from raftstorm.harness.run.restarts import with_restarts
from raftstorm.harness.schedules import Script
from raftstorm.harness.shrink.real.request_guesses import Surroundings, lay_out
from raftstorm.harness.shrink.real.request_search import RequestReducer
from raftstorm.harness.shrink.real.standalone import FAULT_PROMPT, SHOWN, write_program
from raftstorm.harness.world.real import RealWorld
from raftstorm.harness.world.sync import Queue
from raftstorm.python_child import python_argv
from raftstorm.results.analysis.transcript import Line, Standalone, transcript
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.stored_verdict import StoredAnomaly

CALL_TIMEOUT_S: Final = 10.0
"""An operation's time includes its waits for other sessions."""
SESSIONS: Final = 32
FIRST_KEY, KEYS_PER_REPLAY = 100_000, 50
GUESSING_S: Final = 45.0
PROGRAM_RUNS: Final = 3
PROGRAM_TIMEOUT_S: Final = 120.0


class Reduced(NamedTuple):
    script: Script
    standalone: Standalone
    needed_forms: tuple[str, ...]
    is_minimal: bool


def reduce_requests(
    plan: Plan, anomalies: Sequence[Surroundings], progress: BatchProgress, seconds: float
) -> Reduced | str:
    """Returns the smallest script with the kind of these anomalies, or else says why there is none."""
    cluster, stack = _Cluster(plan, anomalies[0], progress), AsyncExitStack()

    def fails(script: Script, blocked_s: float) -> bool:
        if progress.interrupted() or progress.now_s() > began_s + seconds:
            raise OutOfTime
        return bool(loop.run(cluster.play(lay_out(script, FIRST_KEY + KEYS_PER_REPLAY * cluster.replays), blocked_s)))

    reducer, needed_forms, is_minimal = RequestReducer(fails), tuple[str, ...](), False
    with asyncio.Runner() as loop:
        try:
            with_restarts(lambda plan: loop.run(cluster.start(plan, stack)), plan, progress.echo)
            began_s = progress.now_s()
            with suppress(OutOfTime):
                until_s = began_s + min(GUESSING_S, seconds / 2)
                if reducer.reproduce([each.guesses() for each in anomalies], lambda: progress.now_s() > until_s):
                    progress.echo(f"it recurs in a script of {plural(len(reducer.smallest.operations), 'operation')}")
                    reducer.reduce()
                    needed_forms, is_minimal = reducer.needed_forms(), True
            script, spent = lay_out(reducer.smallest, 1), f"{progress.now_s() - began_s:.1f} s"
            if not (script.operations and (lines := loop.run(cluster.play(script, BLOCKED_S)))):
                tried = f"{plural(cluster.replays, 'replay')} that sent its requests one at a time"
                needs = "other faults, or a race" if anomalies[0].faults else "a race"
                return f"it did not recur reliably in {tried}, so it may need {needs} or a timer inside the server"
            progress.echo(f"reduced it to {plural(len(lines), 'request')}, in {cluster.replays} replays and {spent}")
            try:
                standalone = loop.run(cluster.standalone(script, lines))
            except Exception as error:  # it calls the user's code, and the script is useful without it
                progress.echo(f"no standalone program: {mask(plugins.describe(error), foreign=True)}")
                standalone = Standalone()
            return Reduced(script, standalone, needed_forms, is_minimal)
        except (RaftstormError, Definite, Indefinite) as error:
            return f"its requests could not be replayed: {str(error).rstrip('.')}"
        finally:
            loop.run(stack.aclose())


class _Cluster:
    def __init__(self, plan: Plan, example: Surroundings, progress: BatchProgress) -> None:
        self._plan, self._kind, self._progress = plan, example.anomaly.kind, progress
        self._workload = next(each for each in plan.workloads if each.owns(example.own[0]))
        self.replays = 0

    async def start(self, plan: Plan, stack: AsyncExitStack) -> None:
        stack.callback(asyncio.create_task(self._show_progress()).cancel)
        display = quiet_display(Progress())  # runs show the same notices
        deployment = Deployment(plan, f"requests-{token_hex(4)}", display, lambda _: nullcontext())
        system: Any = self._plan.system
        cluster = await stack.enter_async_context(deploy(deployment))
        plan, world = self._plan, self._world = deployment.plan, RealWorld(0)
        monitor = self._monitor = Monitor(
            world, system, cluster.nodes, lambda _: None, wall_base_ns=world.wall_base_ns, topology=plan.topology
        )
        monitor.unawaited = unawaited_nodes(plan)
        monitor.start()
        stack.callback(monitor.stop)
        self._wake_up = WakeUp(plan, world, cluster.nodes, monitor)
        async with self._wake_up.unless(monitor.is_ready):
            await complete_startup(world, system, cluster, monitor, ExitWatcher(world, system, cluster.nodes, monitor))
        paths = client_paths(world, plan, cluster.nodes, cluster.capabilities(world, system))
        _, self._capabilities = await stack.enter_async_context(paths)
        self._nodes = {node.name: node for node in cluster.nodes if node.name in plan.topology.client_nodes}
        patient = msgspec.structs.replace(plan.experiment, call_timeout=CALL_TIMEOUT_S)
        self._options, self._recorder = patient.workload_options(traits(system)), MemoryRecorder(world.now)
        system.use_forms(world, forms := FormChooser(select_forms(system, patient.forms), now=world.now, is_plain=True))
        clients = self._workload.client(system, [*self._nodes.values()], self._options)
        self._interpreter = Interpreter(world, clients, self._recorder, concurrency=SESSIONS, forms=forms)
        stack.push_async_callback(self._interpreter.close)

    async def _show_progress(self) -> None:
        while True:
            self._progress.refresh()
            await asyncio.sleep(REFRESH_S)

    def _leader(self) -> str | None:
        return leader if (leader := leader_of(self._monitor.view())) in self._nodes else None

    async def play(self, script: Script, blocked_s: float) -> list[Line]:
        """Returns what was sent, or nothing if the checkers do not find the anomaly."""
        self.replays += 1
        self._recorder.lines.clear()
        await self._interpreter.run(InTurn(script.operations, SESSIONS, self._leader, blocked_s=blocked_s))
        if script.faults:
            await self._inject(script)
            await self._interpreter.replace_processes()
        keys = [*dict.fromkeys(key for each in script.operations for key in keys_of(each.f, each.key, each.value))]
        reads = self._workload.final_generator(self._options, len(self._nodes), keys)
        await self._interpreter.run(gen.time_limit(CALL_TIMEOUT_S, gen.reserve((len(self._nodes), reads), None)))
        decoded = (msgspec.json.decode(line, type=EventWithRequests) for line in self._recorder.lines)
        events = [msgspec.structs.replace(event, index=index) for index, event in enumerate(decoded)]
        history = History(list[Event](events))
        for result in check_workload(self._workload, self._options, Recording(history), Budget):
            for anomaly in (each for each in result.anomalies if each.kind == self._kind):
                completions = {op.invoked: events[op.completion.index] for op in history.operations if op.completion}
                stored = msgspec.convert(msgspec.to_builtins(anomaly), StoredAnomaly)
                return transcript(completions, len(script.operations), stored)
        return []

    async def _inject(self, script: Script) -> None:
        world, monitor, plan, commands = self._world, self._monitor, self._plan, Queue[Any](self._world)
        # The plan may lack the kind of crash that stands for the final restart.
        kinds = {name: plan.kinds.get(name, kind) for name, kind in load_kinds(script.kinds).items()}
        sink = MemoryRecorder(world.now)
        nemesis = Nemesis(world, kinds, self._capabilities, sink, monitor.view, plan.topology, monitor.leadership)
        task = world.spawn(nemesis.run(commands), name="nemesis")
        await play(world, script.program(), commands.put)
        commands.put(Stop())
        await task
        await nemesis.heal_all()
        monitor.forget()
        async with self._wake_up.unless(monitor.is_ready):
            problem = await wait_whole(world, monitor, startup_timeout_s(plan.system))
        if problem:
            raise CannotRun(problem)

    async def standalone(self, script: Script, lines: Sequence[Line]) -> Standalone:
        """Returns what the client says about sending these requests without it. A program must have shown the bug."""
        system: Any = self._plan.system
        if not hasattr(system.client, "standalone"):
            return Standalone()
        nodes = [self._nodes.get(name) for name in dict.fromkeys(line.node for line in lines)]
        with closing(system.connect(self._world, nodes[0], timeout_s=CALL_TIMEOUT_S, session="standalone")) as client:
            given, environment = await client.call("standalone", [line.request.text for line in lines])
        program = write_program(given, lines, script, environment)
        command = python_argv("-c", program, *(f"{node.host}:{node.port}" for node in nodes if node))
        for _ in range(PROGRAM_RUNS):
            if not await self._shows_bug(command, environment, script):
                self._progress.echo("no standalone program: it did not show the bug every time")
                return Standalone(given.setup, given.session)
        return Standalone(given.setup, given.session, program)

    async def _shows_bug(self, command: Sequence[str], environment: dict[str, str], script: Script) -> bool:
        process = await asyncio.create_subprocess_exec(
            *command, stdin=PIPE, stdout=PIPE, stderr=DEVNULL, env={**os.environ, **environment}
        )
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            async with asyncio.timeout(PROGRAM_TIMEOUT_S):
                async for line in process.stdout:
                    if line.startswith(FAULT_PROMPT.encode()):
                        await self._inject(script)
                        process.stdin.write(b"\n")
                return await process.wait() == SHOWN
        except TimeoutError:
            return False
        finally:
            with suppress(ProcessLookupError):
                process.kill()
