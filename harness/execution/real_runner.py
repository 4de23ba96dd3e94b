"""The runner: one experiment, from nothing to a recorded run folder, ready to be judged.

    cluster up -> install, start -> wait for a leader -> main phase (clients; faults from the schedule)
    -> heal, verified -> final reads -> members compared -> logs and traces collected -> cluster down

What was recorded is on disk the moment it happened. What goes wrong before the first operation means that the
experiment could not run, and is raised. What goes wrong later is the run's `trouble`, in run.json: the run is judged
all the same, and is unknown at best.
"""

from __future__ import annotations

import asyncio
import logging
import platform
import shlex
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime
from importlib.metadata import version
from typing import Any, BinaryIO

import msgspec

from raftstorm.harness import plugins
from raftstorm.harness.cluster.cluster import Cluster
from raftstorm.harness.errors import HealFailed, RaftstormError
from raftstorm.harness.execution.deploy import Deployment, deploy_cluster
from raftstorm.harness.execution.tcpdump import PacketCapture
from raftstorm.harness.live.attendance import until_deserted
from raftstorm.harness.live.door import Door
from raftstorm.harness.live.watcher import watch
from raftstorm.harness.nemesis.commands import kinds_for
from raftstorm.harness.nemesis.some_variants import possible
from raftstorm.harness.node import Node
from raftstorm.harness.run.checking.completeness import HISTORY, file_sizes
from raftstorm.harness.run.config.backends import limited_variants
from raftstorm.harness.run.config.clock_drift import verify_drift
from raftstorm.harness.run.config.limitations import find_limitations
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.driver.coordinator import LEADER_DEADLINE_S, Coordinator, Environment, wait_leader
from raftstorm.harness.run.driver.monitor import Monitor
from raftstorm.harness.run.driver.recorder import Recorder
from raftstorm.harness.run.progress import REFRESH_S, Display, Progress
from raftstorm.harness.run.provenance import identify_system
from raftstorm.harness.run.steering.controller import Steering
from raftstorm.harness.script import write_script
from raftstorm.harness.system import System, TellsVersion, traits
from raftstorm.harness.world.real import RealWorld
from raftstorm.results.errors import StoreError
from raftstorm.results.store import RunFolder, write_atomically

log = logging.getLogger("raftstorm")


class _LogFile(logging.FileHandler):
    def handleError(self, record: logging.LogRecord) -> None:
        """Nothing: where the log cannot be written, the history cannot either, and the run says so."""


class Runner:
    """Records one run into its folder. `progress` is kept up to date, `shown` redrawn, and the `door` is told what
    happens."""

    def __init__(self, plan: Plan, folder: RunFolder, progress: Progress, shown: Display, door: Door) -> None:
        self._plan = plan
        self._experiment = experiment = plan.experiment
        assert experiment.seed is not None
        self._folder = folder
        self._progress = progress
        self._shown = shown
        self._door = door
        self._seed: int = experiment.seed
        self._system: System = plugins.load("system", experiment.system)
        self._conductor: Coordinator | None = None
        self._traffic: PacketCapture | None = None
        self.stopped = False
        """Whether `stop` was called."""
        self.run: dict[str, Any] = {}
        """What run.json holds, or would, had there been room for it."""
        self._phases: list[dict[str, Any]] = []
        self._clock: Callable[[], int] = lambda: 0

    def stop(self) -> None:
        """Ends the run in order: no new operations, then healing, final reads and collecting as usual."""
        self.stopped = True
        if self._conductor is not None:
            self._conductor.stop()

    @property
    def recording(self) -> bool:
        """Whether there is, or may be, anything recorded that is worth judging."""
        return self._conductor is not None

    async def record(self) -> None:
        """Raises RaftstormError where the experiment could not run at all."""
        if self._plan.script is not None:
            self._folder.save_schedule(write_script(self._plan.script))
        self._save_run(created=f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}", **self._facts())
        refresher = asyncio.ensure_future(self._refresh())
        try:
            with self._harness_log():
                await self._record()
        except BaseException as error:
            self._save_run(trouble=str(error) or type(error).__name__)
            raise
        finally:
            refresher.cancel()
            self._shown.refresh()

    def _facts(self) -> dict[str, Any]:
        return {
            "name": self._folder.name,
            "version": version("raftstorm"),
            "tested": msgspec.to_builtins(identify_system(self._experiment)),
            "seed": self._seed,
            "command": shlex.join(["raftstorm", *sys.argv[1:]]),
            "options": self._experiment.stored_options(),
            "python": platform.python_version(),
            "phases": self._phases,
        }

    def _save_run(self, **facts: Any) -> None:
        """Raises StoreError the first time. A disk that fills up later ends no run half way: `run` has it all."""
        began = bool(self.run)
        self.run |= facts
        try:
            self._folder.save_run(self.run)
        except StoreError as error:
            if not began:
                raise
            log.error("%s", error)

    @contextmanager
    def _harness_log(self) -> Iterator[None]:
        handler = _LogFile(self._folder.log_path, encoding="utf-8")
        handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))
        log.addHandler(handler)
        log.setLevel(logging.INFO)
        try:
            yield
        finally:
            log.removeHandler(handler)
            with suppress(OSError):
                handler.close()

    async def _refresh(self) -> None:
        while True:
            self._shown.refresh()
            await asyncio.sleep(REFRESH_S)

    @contextmanager
    def _phase(self, name: str, seconds: float | None = None) -> Iterator[None]:
        log.info("phase: %s", name)
        self._progress.begin(name, seconds)
        self._door.enter(name)
        phase = {"name": name, "begin": self._clock()}
        self._phases.append(phase)
        steering = self._conductor.steering if self._conductor is not None and name == "main" else None
        self._door.steered_by(None if steering is None else steering.obey)
        try:
            yield
        finally:
            self._door.steered_by(None)
            phase["end"] = self._clock()

    async def _record(self) -> None:
        opening = Deployment(self._plan, self._folder.name, self._shown, self._progress, self._phase)
        async with deploy_cluster(opening, self._system) as place:
            world = RealWorld(self._seed)
            self._clock = world.now
            self._save_run(
                nodes=[_node_facts(node) for node in place.nodes],
                wall_base_ns=world.wall_base_ns,
                mono_base_ns=world.mono_base_ns,
                engine=place.engine,
            )
            with self._folder.status_path.open("ab", buffering=0) as status_file:
                await self._on_place(world, place, status_file)

    async def _on_place(self, world: RealWorld, place: Cluster, status_file: BinaryIO) -> None:
        if self._experiment.tcpdump:
            self._traffic = PacketCapture(place.nodes)
            with self._phase("keeping traffic"):
                await self._traffic.start()

        def saw(status: bytes) -> None:
            with suppress(OSError):  # it is for the report alone: no reason to stop watching
                status_file.write(status)

        monitor = Monitor(world, self._system, place.nodes, saw, wall_base_ns=world.wall_base_ns)
        self._progress.leader = lambda: _leader_words(monitor)
        monitor.start()
        try:
            deadline_s = max(traits(self._system).starts_within_s, LEADER_DEADLINE_S)
            with self._phase("waiting for a leader", deadline_s):
                await wait_leader(world, monitor, deadline_s)
            await self._ask_version(world, place)
            with closing(Recorder(self._folder.history_path, world.now)) as recorder:
                recorder.subscribe(self._progress.observe)
                await self._drive(world, place, monitor, recorder)
        finally:
            monitor.stop()
            with self._phase("collecting logs"):
                await self._collect(place)
            self._save_run(phases=self._phases, run_seconds=world.now() / 1e9, evidence=self._evidence(place))

    async def _ask_version(self, world: RealWorld, place: Cluster) -> None:
        if isinstance(self._system, TellsVersion):
            told = await self._system.version(world, place.nodes[0], timeout_s=self._experiment.call_timeout)
            self._save_run(tested={**self.run["tested"], "version": told})

    async def _drive(self, world: RealWorld, place: Cluster, monitor: Monitor, recorder: Recorder) -> None:
        """The clients' part. From here on trouble is kept, not raised."""
        able = place.able(world, self._system).without(find_limitations(self._experiment, self._plan.inventory))
        stage = Environment(world, self._system, place.nodes, able)
        shapes = limited_variants(self._experiment.cluster, frail_disks=self._experiment.faulty_disks)
        by_hand = possible(kinds_for(able), shapes)
        self._conductor = Coordinator(self._plan, stage, monitor, recorder, self._phase, by_hand)
        if self._conductor.steering is not None:
            self._conductor.steering.listen(self._door.tell)
        if self.stopped:
            self._conductor.stop()
        beside: list[asyncio.Future[None]] = []
        try:
            await self._prove_drift(world, place)
            if self._experiment.steered and self._conductor.steering is not None:
                beside.append(asyncio.ensure_future(self._end_unattended(self._conductor.steering)))
                beside.append(asyncio.ensure_future(watch(self._folder, self._door.tell)))
            await self._conductor.run()
            await self._prove_drift(world, place)
        except (RaftstormError, HealFailed) as error:
            log.error("%s", error)
            self._trouble(str(error))
        except Exception as error:
            log.exception("a mistake of the harness's own")
            self._trouble(f"A mistake of raftstorm's own: {type(error).__name__}: {error}; harness.log shows where.")
        finally:
            for task in beside:
                task.cancel()
            if self._conductor.stopped_after_s is not None:
                self._experiment = msgspec.structs.replace(self._experiment, time_limit=self._conductor.stopped_after_s)
                self._save_run(options=self._experiment.stored_options())
            if self._conductor.states is not None:
                self._save_run(states=msgspec.to_builtins(self._conductor.states))
            if self._conductor.interrupted is not None:
                self._save_run(interrupted=msgspec.to_builtins(self._conductor.interrupted))

    async def _end_unattended(self, steering: Steering) -> None:
        """Ends the main phase once nobody has been at the door for so long."""
        patience_s = self._experiment.unattended
        await until_deserted(self._door, patience_s)
        self._shown.say(f"nobody was at the door for {patience_s:g} s: stopping")
        steering.finish()

    async def _prove_drift(self, world: RealWorld, place: Cluster) -> None:
        """Before the first operation, and of what runs after the last one."""
        if self._experiment.drifts:
            with self._phase("reading clocks"):
                self._save_run(clock_rates=await verify_drift(world, self._system, place.nodes))

    def _trouble(self, sentence: str) -> None:
        self._shown.say(sentence)
        self._save_run(trouble=sentence)

    async def _collect(self, place: Cluster) -> None:
        """Every node's logs and traces. A node that cannot be reached loses its own alone."""
        await asyncio.gather(*(self._collect_node(node) for node in place.nodes))

    async def _collect_node(self, node: Node) -> None:
        target = self._folder.node_folder(node.name)
        with suppress(OSError):  # what cannot be kept there says so itself
            target.mkdir(parents=True, exist_ok=True)
        if self._traffic is not None:
            await self._traffic.collect(node, target)
        for name, path in self._system.log_files(node).items():
            try:
                write_atomically(target / name, await node.control.read_file(path))
            except (RaftstormError, StoreError) as error:
                log.warning("%s of %s was not collected: %s", name, node.name, error)

    def _evidence(self, place: Cluster) -> dict[str, int | None]:
        files = [f"nodes/{node.name}/{name}" for node in place.nodes for name in self._system.log_files(node)]
        return file_sizes(self._folder, [HISTORY, *files])


def _node_facts(node: Node) -> dict[str, Any]:
    return {"name": node.name, "host": node.host, "port": node.port, "peer_address": node.peer_address}


def _leader_words(monitor: Monitor) -> str:
    leader = monitor.leader()
    return "none seen" if leader is None else f"{leader.id} in term {leader.term}"
