"""Helpers that create and drive small simulated clusters."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

from raftstorm.checkers.units import NS
from raftstorm.harness.simulation.bundled.implementation import SimulatedConfig
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import Implementation, Observer
from raftstorm.harness.simulation.machine import Machine, Oscillator
from raftstorm.harness.world.virtual import VirtualConnection, VirtualWorld

TIMEOUT_S = 10.0


def make(
    count: int = 3,
    *,
    seed: int = 1,
    oscillators: dict[str, Oscillator] | None = None,
    observer: Observer | None = None,
    implementation: Implementation | None = None,
    **options: Any,
) -> SimulatedCluster:
    """Creates a cluster without starting it. `options` are NodeConfig fields."""
    names = [f"n{number}" for number in range(1, count + 1)]
    options = {"election_timeout_s": 0.3, "heartbeat_interval_s": 0.06, **options}
    configs = {name: SimulatedConfig(node=name, peers=frozenset(names), **options) for name in names}
    return SimulatedCluster(
        VirtualWorld(seed), configs, oscillators=oscillators, observer=observer, implementation=implementation
    )


def started(count: int = 3, **options: Any) -> SimulatedCluster:
    """Starts a cluster and waits for a leader."""
    cluster = make(count, **options)
    cluster.start()
    until(cluster, lambda: cluster.leader is not None)
    return cluster


def until(cluster: SimulatedCluster, condition: Callable[[], bool]) -> None:
    cluster.world.run_until(cluster.world.now() + int(TIMEOUT_S * NS), condition)
    assert condition(), "it has not come about"


def pass_time(cluster: SimulatedCluster, seconds: float) -> None:
    cluster.world.run_until(cluster.world.now() + int(seconds * NS))


def lead(cluster: SimulatedCluster) -> Machine:
    leader = cluster.leader
    assert leader is not None
    return leader


def follower(cluster: SimulatedCluster) -> Machine:
    return next(machine for machine in cluster.running if machine is not cluster.leader)


def run(cluster: SimulatedCluster, coroutine: Coroutine[Any, Any, Any]) -> Any:
    return cluster.world.run(coroutine)


async def connect(cluster: SimulatedCluster, machine: Machine) -> VirtualConnection:
    """Connects to a machine's client port and reads the greeting."""
    connection = await cluster.world.connect(machine.name, 8000, timeout_s=1.0)
    assert b"raftstorm" in await connection.receive()
    return connection
