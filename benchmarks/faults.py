"""Measures how long each fault variant takes to inject and to heal, on five nodes in containers.

    python -m benchmarks.faults [--kinds partition,clock] [--rounds 3] [--json FILE] [--against CHECKOUT]

The nemesis injects one fault at a time into a cluster with a leader and a writing client per node. The times run from
the request until the fault is active, until it is verified, and until healing is verified. Healing includes restarting
a stopped process. The target for the slowest variant's median is 0.5 s until active, or 1 s for clocks and disks.
With `--against`, another version is measured first, and a second table compares the median variant of each kind.
"""

from __future__ import annotations

import argparse
import asyncio
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from itertools import count
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any
from uuid import uuid4

from tabulate import tabulate

from benchmarks.versions import add_against_option, run_python
from raftstorm.checkers.events import Event, EventType
from raftstorm.harness.backends.docker.cluster import DockerCluster
from raftstorm.harness.backends.docker.image import ensure
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.nemesis import Command, Heal, Inject, Nemesis, Stop, load_kinds
from raftstorm.harness.plugins.backend import DISK_CAPABILITIES
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import IN_FORCE, Capabilities
from raftstorm.harness.plugins.system import Definite, Indefinite
from raftstorm.harness.run.planning import build_experiment
from raftstorm.harness.systems.raft import SYSTEM
from raftstorm.harness.world.real import RealWorld
from raftstorm.harness.world.sync import Queue

NODES = ("n1", "n2", "n3", "n4", "n5")
TARGET_S = {"clock": 1.0, "disk": 1.0}
DEFAULT_TARGET_S = 0.5
LEADER_S = 30.0
CALL_TIMEOUT_S = 1.0
BETWEEN_WRITES_S = 0.05
FAULT_S = 90.0
"""The timeout for injecting or healing a fault, generous enough for a busy machine."""


@dataclass(frozen=True)
class Row:
    """The median and worst times of one variant, in seconds."""

    kind: str
    variant: str
    rounds: int
    active_s: float
    active_worst_s: float
    verified_s: float
    healed_s: float
    healed_worst_s: float


class Events:
    """Collects nemesis events, and lets the benchmark wait for a completion."""

    def __init__(self, world: RealWorld) -> None:
        self._world = world
        self._events: list[Event] = []

    def record(self, **fields: Any) -> Event:
        kept = {name: value for name, value in fields.items() if value is not None or name == "value"}
        event = Event(index=len(self._events), time=self._world.now(), **kept)
        self._events.append(event)
        return event

    def next_fault(self) -> str:
        """Returns an unused fault id."""
        return f"f{len(self._events)}"

    async def completed(self, fault: str, action: str) -> Event:
        """Waits for the `ok` of a fault's action, from any attempt. Raises TimeoutError."""
        async with asyncio.timeout(FAULT_S):
            while (event := self._ok(fault, action)) is None:  # noqa: ASYNC110
                await asyncio.sleep(0.005)
        return event

    def seconds(self, event: Event) -> float:
        """Returns the time since the invocation. A retried fault is timed from the attempt that took effect."""
        (invocation,) = [
            other
            for other in self._events
            if other.type is EventType.INVOKE and (other.fault, other.value) == (event.fault, event.value)
        ]
        return (event.time - invocation.time) / 1e9

    def _ok(self, fault: str, action: str) -> Event | None:
        for event in reversed(self._events):
            mine = (event.fault or "").partition(".")[0] == fault and event.value["action"] == action
            if mine and event.type is EventType.OK:
                return event
        return None


async def measure(kinds: Mapping[str, FaultKind], rounds: int) -> list[Row]:
    faulty_disks = any(kind.needs in DISK_CAPABILITIES for kind in kinds.values())
    name, image = f"benchmark-{uuid4().hex[:8]}", ensure(lambda line: None)
    cluster = DockerCluster(name, NODES, image=image, faulty_disks=faulty_disks)
    try:
        await cluster.up()
        await SYSTEM.install(cluster.nodes, {"small_files": faulty_disks})
        await asyncio.gather(*(SYSTEM.start(node) for node in cluster.nodes))
        world = RealWorld(seed=1)
        monitor = Monitor(world, SYSTEM, cluster.nodes, lambda line: None, wall_base_ns=world.wall_base_ns)
        monitor.start()
        writing = [asyncio.create_task(_write(world, node)) for node in cluster.nodes]
        try:
            return await _measure_variants(world, cluster.capabilities(world, SYSTEM), monitor, kinds, rounds)
        finally:
            for task in writing:
                task.cancel()
            await asyncio.gather(*writing, return_exceptions=True)
            monitor.stop()
    finally:
        await cluster.down()


async def _write(world: RealWorld, node: Node) -> None:
    session = SYSTEM.connect(world, node, timeout_s=CALL_TIMEOUT_S, session=f"writer-{node.name}")
    try:
        for number in count():
            with suppress(Definite, Indefinite):
                await session.write("k", number)
            await asyncio.sleep(BETWEEN_WRITES_S)
    finally:
        session.close()


async def _measure_variants(
    world: RealWorld, capabilities: Capabilities, monitor: Monitor, kinds: Mapping[str, FaultKind], rounds: int
) -> list[Row]:
    events, commands = Events(world), Queue[Command](world)
    nemesis = Nemesis(world, kinds, capabilities, events, monitor.view)
    running = world.spawn(nemesis.run(commands), name="nemesis")
    rows = [
        await _row(events, commands, monitor, name, variant, rounds)
        for name, kind in kinds.items()
        for variant in kind.variants
    ]
    commands.put(Stop())
    await running
    await nemesis.heal_all()
    return rows


async def _row(events: Events, commands: Queue[Command], monitor: Monitor, kind: str, variant: str, rounds: int) -> Row:
    begun: list[float] = []
    verified: list[float] = []
    healed: list[float] = []
    for _ in range(rounds):
        await _wait_for_leader(monitor)
        fault = events.next_fault()
        commands.put(Inject(kind, variant, id=fault, insist=True))
        event = await events.completed(fault, "begin")
        verified.append(events.seconds(event))
        begun.append(in_force_after_s(event) or verified[-1])
        commands.put(Heal(fault))
        healed.append(events.seconds(await events.completed(fault, "end")))
    row = Row(kind, variant, rounds, median(begun), max(begun), median(verified), median(healed), max(healed))
    summary = f"active {row.active_s:.2f} s, verified {row.verified_s:.2f} s, healed {row.healed_s:.2f} s"
    print(f"{kind} {variant}: {summary}", flush=True)
    return row


def in_force_after_s(event: Event) -> float | None:
    """Returns the time until the fault was active, if the evidence records it."""
    return (event.evidence or {}).get(IN_FORCE)


async def _wait_for_leader(monitor: Monitor) -> None:
    async with asyncio.timeout(LEADER_S):
        while monitor.leader() is None:  # noqa: ASYNC110
            await asyncio.sleep(0.02)


def table(rows: Sequence[Row]) -> str:
    """Formats the slowest variant of each kind."""
    lines = []
    for kind in dict.fromkeys(row.kind for row in rows):
        own = [row for row in rows if row.kind == kind]
        worst = max(own, key=lambda row: row.active_s)
        target_s = TARGET_S.get(kind, DEFAULT_TARGET_S)
        lines.append(
            [
                kind,
                median(row.active_s for row in own),
                worst.active_s,
                worst.variant,
                max(row.active_worst_s for row in own),
                target_s,
                "yes" if worst.active_s <= target_s else "no",
                max(row.verified_s for row in own),
                median(row.healed_s for row in own),
                max(row.healed_s for row in own),
            ]
        )
    headers = [
        "kind",
        "active",
        "slowest variant",
        "name",
        "slowest round",
        "target",
        "met",
        "verified, slowest",
        "healed",
        "slowest variant",
    ]
    return tabulate(lines, headers=headers, floatfmt=".2f")


def measure_other(checkout: Path, kinds: str, rounds: int) -> list[Row]:
    with TemporaryDirectory() as folder:
        path = Path(folder, "rows.json")
        arguments = [f"--kinds={kinds}", f"--rounds={rounds}", f"--json={path}"]
        run_python(checkout, "from benchmarks.faults import main; main()", *arguments)
        return [Row(**fields) for fields in json.loads(path.read_text())]


def comparison(before: Sequence[Row], now: Sequence[Row]) -> str:
    """`kill one` has a row of its own, since its two times add up to that of one server's restart."""
    groups = {row.kind: (row.kind, None) for row in now}
    if "kill" in groups:
        groups["kill one"] = "kill", "one"
    lines = []
    for name, (kind, variant) in groups.items():
        line: list[object] = [name]
        for field in ("verified_s", "healed_s"):
            before_ms, now_ms = (_median_ms(rows, kind, variant, field) for rows in (before, now))
            line += [round(before_ms), round(now_ms), round(now_ms / before_ms, 2)]
        lines.append(line)
    return tabulate(lines, ["ms", "verified before", "now", "ratio", "healed before", "now", "ratio"])


def _median_ms(rows: Sequence[Row], kind: str, variant: str | None, field: str) -> float:
    return 1000 * median(getattr(row, field) for row in rows if row.kind == kind and variant in (None, row.variant))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--kinds", default="all", help="comma-separated")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--json", type=Path, help="write every variant's figures to this file")
    add_against_option(parser)
    options = parser.parse_args()
    before = measure_other(options.against, options.kinds, options.rounds) if options.against else None
    kinds = load_kinds(build_experiment({"nemesis": options.kinds}).nemesis)
    rows = asyncio.run(measure(kinds, options.rounds))
    print(table(rows))
    if before is not None:
        print(comparison(before, rows))
    if options.json is not None:
        options.json.write_text(json.dumps([asdict(row) for row in rows], indent=1))


if __name__ == "__main__":
    main()
