"""A cluster of simulated machines in one virtual world: nodes, the network between them, and their client ports.

    VirtualWorld (heap, clock, seed) <- Network <- Machine (disk, clocks, node) -> client ports -> the harness's clients

Each part draws from its own stream of the world's seed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from raftstorm.checkers.units import NS
from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.node import CallResult, CommandResult, Control, Node
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.simulation.bundled.implementation import BundledImplementation
from raftstorm.harness.simulation.interface import (
    LEADER,
    Clocks,
    Implementation,
    NodeSettings,
    Observer,
    RaftState,
)
from raftstorm.harness.simulation.machine import Machine, Oscillator
from raftstorm.harness.simulation.network import Network
from raftstorm.harness.simulation.safety import Safety
from raftstorm.harness.simulation.triggers.events import REQUESTED, ProtocolEvents
from raftstorm.harness.systems.raft import RaftSystem
from raftstorm.harness.world import World
from raftstorm.harness.world.virtual import VirtualConnection, VirtualWorld

CLIENT_PORT: Final = 8000
VERSION: Final = 1
"""The version of the client protocol."""
STATUS_S: Final = 0.001
"""How long a status request takes."""

_encode: Final = msgspec.json.Encoder().encode
_decode: Final = msgspec.json.Decoder().decode


class NoShell(Control):
    """The `Control` of a simulated machine, which rejects shell commands and file transfers."""

    async def run(self, command: str, *, input: bytes = b"", timeout_s: float = 10.0) -> CommandResult:
        raise ControlError("a simulated machine runs no commands")

    async def call(self, python: str, function: str, arguments: Sequence[Any], *, timeout_s: float) -> CallResult:
        raise ControlError("a simulated machine has no agent")

    async def read_file(self, path: str) -> bytes:
        raise ControlError("a simulated machine has no files to fetch")

    async def write_file(self, path: str, data: bytes, *, mode: int = 0o644) -> None:
        raise ControlError("a simulated machine cannot receive files")


class SimulatedCluster:
    """The machines of one run, not yet started. `implementation` defaults to the bundled node."""

    def __init__(
        self,
        world: VirtualWorld,
        configs: Mapping[str, NodeSettings],
        *,
        oscillators: Mapping[str, Oscillator] | None = None,
        observer: Observer | None = None,
        implementation: Implementation | None = None,
    ) -> None:
        self.world = world
        self.implementation: Implementation = implementation or BundledImplementation()
        self.error: Exception | None = None
        """The harness or adapter error that ended the run."""
        clocks = oscillators or {}
        fastest = max((clock.rate for clock in clocks.values()), default=1.0)
        self.safety = Safety(self.implementation, world.now, world.halt, self._rafts, fastest)
        self.safety.application = self.implementation.application_checker(self.safety, next(iter(configs.values())))
        self.observer = observer
        self.events = ProtocolEvents(self.implementation.codec)
        self.network = Network(world, world.random("network"), self.implementation.codec, self._deliver, observer)
        self.machines = {
            name: Machine(self, config, world.random(f"machine-{name}"), clocks.get(name, Oscillator()))
            for name, config in configs.items()
        }
        self.ports = {name: ClientPort(machine) for name, machine in self.machines.items()}
        self.nodes = [Node(name, name, CLIENT_PORT, f"{name}:7000", NoShell()) for name in configs]
        for name in configs:
            world.put(name, CLIENT_PORT, self.ports[name])

    def start(self) -> None:
        for machine in self.machines.values():
            machine.start()

    @property
    def names(self) -> list[str]:
        return list(self.machines)

    @property
    def running(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.node is not None]

    @property
    def leader(self) -> Machine | None:
        """The running leader of the highest term."""
        leaders = [m for m in self.running if m.node is not None and m.node.raft.role == LEADER]
        return max(leaders, key=lambda m: m.node.raft.term if m.node else 0, default=None)

    def _deliver(self, sender: str, to: str, message: Any, sent_at: int) -> None:
        machine = self.machines.get(to)
        if machine is not None:
            machine.receive(sender, message, sent_at)

    def _rafts(self) -> list[tuple[RaftState, Clocks]]:
        return [(machine.node.raft, machine.clocks()) for machine in self.running if machine.node is not None]

    # Callbacks from machines

    def reply(self, machine: Machine, connection: int, response: dict[str, Any]) -> None:
        self.ports[machine.name].reply(connection, response)

    def abort(self, error: Exception) -> None:
        """Ends the run, even if the error was raised inside a task that would swallow it."""
        self.error = self.error or error
        self.world.halt()

    def ended(self, machine: Machine) -> None:
        self.ports[machine.name].hang_up()


class ClientPort:
    """The server side of a node's client connections.

    Like a real kernel, it accepts connections while the process is paused, and refuses them if there is no process."""

    silent = False

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._connections: dict[int, _ServerSide] = {}
        self._callbacks: dict[int, Callable[[dict[str, Any]], None]] = {}
        self._number = 0

    @property
    def closed(self) -> bool:
        return not self._machine.runs

    def accept(self) -> VirtualConnection:
        world = self._machine._world
        self._number += 1
        client = VirtualConnection(world)
        side = _ServerSide(self, self._number, client)
        client.peer = side
        self._connections[self._number] = side
        self._machine.submit(lambda node, clocks: side.greet(node.config.node, node.replica.applied))
        return client

    def submit(self, request: Mapping[str, Any], on_response: Callable[[dict[str, Any]], None]) -> int:
        """Delivers a request immediately over a new connection, and returns the connection for the caller to close."""
        self._number += 1
        connection = self._number
        self._callbacks[connection] = on_response
        self.requested(connection, _encode({"id": 1, **request}))
        return connection

    def requested(self, connection: int, line: bytes) -> None:
        request, checker = _decode(line), self._machine._context.safety.application

        def deliver(node: Any, clocks: Clocks) -> Any:
            if request.get("op") != "status":  # the nemesis polls with it
                self._machine._context.events.emit(REQUESTED, self._machine.name)
            if checker is None:
                return node.client_line(connection, request, clocks)
            checker.on_request(self._machine.name, connection, request)
            try:
                return node.client_line(connection, request, clocks)
            finally:
                checker.on_request_handled()

        self._machine.submit(deliver)

    def closed_by_client(self, connection: int) -> None:
        if self._connections.pop(connection, None) or self._callbacks.pop(connection, None):
            self._machine.submit(lambda node, clocks: self._notify_closed(node, connection))

    def _notify_closed(self, node: Any, connection: int) -> Any:
        if (checker := self._machine._context.safety.application) is not None:
            checker.on_close(node, connection)
        return node.client_closed(connection)

    def reply(self, connection: int, response: dict[str, Any]) -> None:
        side = self._connections.get(connection)
        if side is not None:
            side.send(response)
        elif connection in self._callbacks:
            self._callbacks[connection](response)

    def hang_up(self) -> None:
        """Breaks all connections after the process has exited."""
        connections, self._connections = self._connections, {}
        self._callbacks.clear()
        for side in connections.values():
            side.hang_up()


class _ServerSide:
    def __init__(self, port: ClientPort, number: int, client: VirtualConnection) -> None:
        self._port = port
        self._number = number
        self._client = client
        self._world = port._machine._world

    def arrive(self, line: bytes) -> None:
        if self._number in self._port._connections:
            self._port.requested(self._number, line)

    def broken(self, why: str) -> None:
        self._port.closed_by_client(self._number)

    def greet(self, name: str, applied: int) -> list[Any]:
        self.send({"hello": "raftstorm", "node": name, "version": VERSION, "applied": applied})
        return []

    def send(self, response: Mapping[str, Any]) -> None:
        line = _encode(response)
        client = self._client
        self._world.call_later(lambda: client.arrive(line))

    def hang_up(self) -> None:
        client = self._client
        self._world.call_later(lambda: client.broken("the server is gone"))


@dataclass(frozen=True)
class SimulatedSystem(RaftSystem):
    """The system under test in the simulator.

    Client sessions are the same as on real nodes, but control operations call the simulated machine directly."""

    cluster: SimulatedCluster

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        machine = self.cluster.machines[node.name]
        statuses: list[Status] = []
        await world.sleep(STATUS_S)

        def read_status(node: Any, clocks: Any) -> list[Any]:
            statuses.append(_status(node, clocks))
            return []

        machine.submit(read_status)
        if not statuses:  # it is down or stopped: a later answer would be too late
            await world.sleep(timeout_s - STATUS_S)
            return None
        await world.sleep(STATUS_S)
        return statuses[0]

    async def log_entries(
        self, world: World, node: Node, first: int, last: int, *, group: str, timeout_s: float
    ) -> list[tuple[int, int, Any]] | None:
        """Leaves out the contents, which the simulator compares itself."""
        if (running := self.cluster.machines[node.name].node) is None:
            return None
        raft = running.raft
        indexes = range(max(first, raft.first_index), min(last, raft.last_index) + 1)
        return [(index, raft.term_at(index) or 0, None) for index in indexes]

    async def start(self, node: Node) -> int:
        machine = self.cluster.machines[node.name]
        machine.start()
        return machine.pid

    async def pid(self, node: Node) -> int | None:
        machine = self.cluster.machines[node.name]
        return machine.pid if machine.runs else None

    async def wipe(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Any]:
        machine = self.cluster.machines[node.name]
        files = machine.wipe(frozenset(other.name for other in nodes if other.name != node.name))
        return {"files": files, "left": sorted(machine.disk.read())}


def _status(node: Any, clocks: Any) -> Status:
    raft = node.raft
    return Status(
        id=raft.id,
        term=raft.term,
        role=raft.role.value,
        leader=raft.leader,
        commit=raft.commit,
        applied=node.replica.applied,
        vote=raft.vote,
        last_index=raft.last_index,
        last_term=raft.term_at(raft.last_index),
        hash=node.replica.applied_hash,
        snapshot_index=raft.first_index - 1,
        voters=sorted(raft.configuration.voters),
        learners=sorted(raft.configuration.learners),
        outgoing=sorted(raft.configuration.outgoing),
        wall=int(clocks.wall * NS),
        mono=int(clocks.monotonic * NS),
    )
