"""The client that all workloads share: it manages a process's sessions and turns responses into outcomes.

A workload supplies a `Call` that maps invocations to session methods. `Definite` errors become `fail`. `Indefinite`
ones become `info`, or `fail` for reads. Nothing is retried: after `NotLeader`, it is the next operation that
goes to another node.

Sequential reads carry the highest log index that the client has seen, and a lagging node waits for it. This provides
read-your-writes and monotonic reads.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Hashable, Sequence
from functools import cache
from itertools import chain, count
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.events import NOT_LEADER, OTHER_SESSION, EventType
from raftstorm.checkers.operations.operation import REJECTIONS
from raftstorm.checkers.units import NS
from raftstorm.harness.plugins.client import Client, ClientFactory, Completion, Invocation, is_read_only
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.session import Unacknowledged
from raftstorm.harness.plugins.system import (
    Definite,
    Indefinite,
    NotLeader,
    Refused,
    Registers,
    Response,
    Session,
    System,
)
from raftstorm.harness.world import World
from raftstorm.workloads.guarantees import SEQUENTIAL

BACK_OFF_S: Final = 0.1
"""How long a client waits after an error. The clients of a dead node would otherwise use up the whole rate."""

Call = Callable[[Any, Invocation, int], Awaitable[Response]]
"""Performs an invocation on a session. The integer is the minimum log index for sequential reads."""

RECENT_NS: Final = 500_000_000
"""A node that served a request this recently keeps its clients despite an error, such as a transaction conflict."""
SILENT_NS: Final = 200_000_000
"""Once all other clients have waited this long for a response from one node, the last one tries the other nodes."""
HOME_EVERY: Final = 5
HOME_PAUSE_NS: Final = 200_000_000
"""Of each operation, a follower gets one in HOME_EVERY of its own clients' requests, at least this far apart."""


class _RequestKind(NamedTuple):
    """A system may serve some kinds of request on any node, and others only on its leader."""

    read_only: bool
    read_mode: str | None


_kind: Final = cache(_RequestKind)


async def registers(session: Registers, invocation: Invocation, min_index: int) -> Response:
    """Performs a read, write or compare-and-set."""
    key = invocation.key
    assert key is not None
    if invocation.f == "read":
        assert invocation.read is not None
        return await session.read(key, mode=invocation.read, min_index=min_index)
    if invocation.f == "write":
        return await session.write(key, invocation.value)
    assert invocation.f == "cas", f"{invocation.f!r} is not an operation of a register"
    expected, new = invocation.value
    return await session.cas(key, expected, new)


def client_factory(
    system: System, nodes: Sequence[Node], call: Call = registers, *, timeout_s: float, spread_reads: bool = False
) -> ClientFactory:
    """Returns a factory that connects process p to node p mod n, or to the leader if followers reject requests.

    With `spread_reads`, each process's reads rotate over all nodes.
    """
    search = LeaderSearch(nodes)

    def open_client(world: World, process: int) -> Client:
        rotated = [nodes[(process + offset) % len(nodes)] for offset in range(len(nodes))]
        return SessionClient(system, world, rotated, call, f"c-{process}", timeout_s, spread_reads, search, process)

    return open_client


class SessionClient:
    """The client of one process. Its default node is the first in `nodes`, and sessions are opened on first use."""

    def __init__(
        self,
        system: System,
        world: World,
        nodes: Sequence[Node],
        call: Call,
        session: str,
        timeout_s: float,
        spread_reads: bool,
        search: LeaderSearch | None = None,
        process: int = 0,
    ) -> None:
        self._process = process
        self._system = system
        self._world = world
        self._nodes: Final = nodes
        self._call = call
        self._name = session
        self._timeout_s = timeout_s
        self._spread_reads = spread_reads
        self._sessions: dict[str, Session] = {}
        self._session_names: dict[str, str] = defaultdict(lambda: session)
        """By node. Sessions have the client's name, unless `_session` gives them another."""
        self._updaters: dict[str, Session] = {}
        """The session that has sent updates under each name."""
        self._holders: dict[str | None, str] = {}
        """The name of the session that last acquired each lock."""
        self._reads = 0
        self.writes = False
        self._highest_index = 0
        self._search = search or LeaderSearch(nodes)
        self._search.waits[self] = None

    def extend_timeout(self, timeout_s: float) -> None:
        """Gives the sessions that are opened from now on at least this timeout."""
        self._timeout_s = max(self._timeout_s, timeout_s)

    async def invoke(self, invocation: Invocation) -> Completion:
        """Performs an operation. One with a timeout of its own goes to the default node, and fails at that timeout."""
        if invocation.timeout_s is None:
            return await self._invoke(invocation)
        node = self._nodes[0]
        try:
            async with self._world.timeout(invocation.timeout_s):
                completion = await self._invoke(msgspec.structs.replace(invocation, node=node.name))
        except TimeoutError:
            self._sessions.pop(node.name).close()  # the response may still arrive
            return self._failure(node, f"timeout: after {invocation.timeout_s:.3f} s")
        return msgspec.structs.replace(completion, back_off_s=min(BACK_OFF_S, invocation.timeout_s / 4))

    async def _invoke(self, invocation: Invocation) -> Completion:
        kind = _kind(is_read_only(invocation.f, invocation.value, invocation.read), invocation.read)
        node = self._choose_node(invocation, kind)
        self.writes |= not kind.read_only
        may_avoid_node = invocation.node is None or invocation.may_avoid_node
        is_scripted = bool(invocation.parts)  # a script's sessions wait for each other by design
        if may_avoid_node and not is_scripted and self._search.is_last(self, node, kind):
            node = await self._search.avoid_silence(self, node, kind, self._world)
        self._search.waits[self] = node.name, self._world.now()
        min_index = self._highest_index if invocation.read == SEQUENTIAL else None
        try:
            response = await self._call(self._session(node, invocation, kind), invocation, min_index or 0)
        except (Definite, Indefinite) as error:
            self._search.tried(node, kind, invocation.f, self._world.now(), answered=isinstance(error, Refused))
            name = self._session_names[node.name]
            is_by_other = str(error) == "not-held" and self._holders.get(invocation.key, name) != name
            failure = self._handle_error(Refused(OTHER_SESSION) if is_by_other else error, node, kind)
            return msgspec.structs.replace(failure, min_index=min_index, served_by=self._other_service(node))
        finally:
            if self in self._search.waits:
                self._search.waits[self] = None
        now_ns = self._world.now()
        self._search.tried(node, kind, invocation.f, now_ns, answered=True)
        if response.matched:  # even a follower may see that a comparison fails
            self._search.served(node, kind, now_ns)
        if invocation.f == "acquire":
            self._holders[invocation.key] = self._session_names[node.name]
        self._highest_index = max(self._highest_index, response.log_index or 0)
        return self._ok(invocation, response, node, min_index)

    async def close(self) -> None:
        self._search.waits.pop(self, None)
        for session in self._sessions.values():
            session.close()
        self._sessions.clear()

    def _choose_node(self, invocation: Invocation, kind: Hashable) -> Node:
        if invocation.node is not None:
            return next(node for node in self._nodes if node.name == invocation.node)
        if not self._spread_reads or invocation.f != "read":
            return self._search.node_for(self._nodes[0], kind, invocation.f, self._world.now(), self._timeout_s)
        self._reads += 1
        return self._nodes[(self._reads - 1) % len(self._nodes)]

    def _session(self, node: Node, invocation: Invocation, kind: _RequestKind) -> Session:
        """Returns the session for a request, and opens it if necessary.

        Each session numbers its updates from the start. If a second one sent updates under the same name, whether to
        another node or after a reconnection, a server would mistake them for retries."""
        if node.name not in self._sessions:
            self._connect(
                node, needs_own_name=invocation.node not in (None, self._nodes[0].name) and not kind.read_only
            )
        session, name = self._sessions[node.name], self._session_names[node.name]
        # A request without a read mode, such as a transaction, may be numbered even if it only reads.
        is_query = kind.read_only and kind.read_mode is not None
        if is_query or self._updaters.setdefault(name, session) is session:
            return session
        self._sessions.pop(node.name).close()
        self._connect(node, needs_own_name=True)
        return self._session(node, invocation, kind)

    def _connect(self, node: Node, *, needs_own_name: bool) -> None:
        # With client faults, each group of processes reaches the node in its own way.
        view = node.seen_by(self._process) if getattr(node, "client_views", None) else node
        if needs_own_name:
            own = f"{self._name}-{node.name}"
            names = chain([own], (f"{own}-{number}" for number in count(len(self._updaters))))
            self._session_names[node.name] = next(name for name in names if name not in self._updaters)
        name = self._session_names[node.name]
        self._sessions[node.name] = self._system.connect(self._world, view, timeout_s=self._timeout_s, session=name)

    def _ok(self, invocation: Invocation, response: Response, node: Node, min_index: int | None) -> Completion:
        return Completion(
            type=EventType.OK,
            value=invocation.value if invocation.f == "cas" or response.value is None else response.value,
            actual=msgspec.UNSET if response.matched else response.value,
            node=node.name,
            log_index=response.log_index,
            min_index=min_index,
            session=response.session or self._session_names[node.name],
            served_by=self._redirect_target(node) or self._other_service(node),
        )

    def _redirect_target(self, node: Node) -> str | None:
        """Returns the other node that the last request went to, if the session knows its address."""
        if (address := getattr(self._sessions.get(node.name), "redirected_to", None)) is None:
            return None
        others = (each.seen_by(self._process) for each in self._nodes if each is not node)
        return next((each.name for each in others if (each.host, each.port) == address), None)

    def _other_service(self, node: Node) -> str | None:
        """Returns the service without clients, such as a pipeline's sink, that the last request went to."""
        name: str | None = getattr(self._sessions.get(node.name), "resolved_service", None)
        return None if name is None or any(each.name == name for each in self._nodes) else name

    def _handle_error(self, error: Definite | Indefinite, node: Node, kind: _RequestKind) -> Completion:
        """Reports an error to the search for the leader, and returns the operation's completion."""
        if isinstance(error, Refused):
            completion = self._failure(node, str(error))
            return completion if str(error) in REJECTIONS else msgspec.structs.replace(completion, refused=True)
        if isinstance(error, NotLeader):
            self._search.rejected(node, kind)
            return self._failure(node, f"{NOT_LEADER}: {error}".removesuffix(": "), BACK_OFF_S)
        self._search.failed(node, kind, self._world.now())
        if isinstance(error, Definite):
            return self._failure(node, str(error), BACK_OFF_S)

        # An indefinite error can come at once too, because a container's port accepts connections for a dead server.
        completion = self._failure(node, str(error), BACK_OFF_S)
        if not kind.read_only:
            completion = msgspec.structs.replace(completion, type=EventType.INFO)
        if isinstance(error, Unacknowledged):
            completion = msgspec.structs.replace(completion, value=error.element)
        return completion

    def _failure(self, node: Node, error: str, back_off_s: float = 0) -> Completion:
        session = self._session_names[node.name]
        return Completion(type=EventType.FAIL, node=node.name, session=session, error=error, back_off_s=back_off_s)


class LeaderSearch:
    """Directs clients to the leader, in systems whose followers reject requests with `NotLeader`.

    The clients of a workload share one guess of the leader, which moves on when the guessed node stops serving. A kind
    of request follows the guess once some node has rejected it. Until then, it goes to the client's `home` node.

    Some requests still go home, and all do for as long as that node answers them. That keeps testing a deposed leader,
    and finds a new one while the old still responds."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self._nodes = nodes
        self._guess = nodes[0]
        self._leader_only: set[Hashable] = set()
        self._served_ns: dict[str, int] = {}
        """When each node that appears to be a leader last served a request of a leader-only kind."""
        # These three are by node, kind of request and operation.
        self._answers: dict[Hashable, bool] = {}
        self._sent_away: Counter[Hashable] = Counter()
        self._due_ns: dict[Hashable, float] = {}
        self.waits: dict[SessionClient, tuple[str, int] | None] = {}
        """For each open client, the node whose response it awaits, and since when."""

    def is_last(self, client: SessionClient, node: Node, kind: Hashable) -> bool:
        """Returns True if this request would leave no client to find the successor of a leader that hangs."""
        if kind not in self._leader_only or len(self._nodes) == 1:
            return False
        waits = self._waits_of_peers(client).values()
        return bool(waits) and all(wait and wait[0] == node.name for wait in waits)

    def _waits_of_peers(self, client: SessionClient) -> dict[SessionClient, tuple[str, int] | None]:
        """A workload may keep some clients for reads, and those cannot stand in for one that writes."""
        peers = (each for each in self.waits if each is not client and (each.writes or not client.writes))
        return {each: self.waits[each] for each in peers}

    async def avoid_silence(self, client: SessionClient, node: Node, kind: Hashable, world: World) -> Node:
        """Returns the node as soon as it has responded to another client, or else the next guess."""
        waits = {other: wait for other, wait in self._waits_of_peers(client).items() if wait}
        silent_ns = max((since_ns for _, since_ns in waits.values()), default=0) + SILENT_NS
        timeout_s = (silent_ns - world.now()) / NS
        if await world.until(lambda: not waits.items() <= self.waits.items(), timeout_s, every_s=0.002):
            return node
        self.rejected(node, kind)
        return self._guess

    def node_for(self, home: Node, kind: Hashable, f: str, now_ns: int, timeout_s: float) -> Node:
        route = home.name, kind, f
        if kind not in self._leader_only or self._answers.get(route):
            return home
        self._sent_away[route] += 1
        if self._sent_away[route] < HOME_EVERY or now_ns < self._due_ns.get(route, 0):
            return self._guess
        self._due_ns[route] = now_ns + timeout_s * 1e9  # a node that hangs must not hold all its clients
        return home

    def tried(self, node: Node, kind: Hashable, f: str, now_ns: int, *, answered: bool) -> None:
        route = node.name, kind, f
        self._answers[route], self._sent_away[route], self._due_ns[route] = answered, 0, now_ns + HOME_PAUSE_NS

    def served(self, node: Node, kind: Hashable, now_ns: int) -> None:
        if kind in self._leader_only:
            # Only a node that has just begun to serve becomes the guess, or a deposed leader would draw clients back.
            if node.name not in self._served_ns:
                self._guess = node
            self._served_ns[node.name] = now_ns

    def rejected(self, node: Node, kind: Hashable) -> None:
        self._leader_only.add(kind)
        self._served_ns.pop(node.name, None)
        if node is self._guess:
            self._guess = self._nodes[(self._nodes.index(node) + 1) % len(self._nodes)]

    def failed(self, node: Node, kind: Hashable, now_ns: int) -> None:
        served_ns = self._served_ns.get(node.name)
        has_just_served = served_ns is not None and now_ns - served_ns < RECENT_NS
        if kind in self._leader_only and not has_just_served:
            self.rejected(node, kind)
