"""Sends every kind of request to a cluster at rest, through random nodes, and checks each response against a model.

A run's workloads use a few kinds of request, and tolerate any error. Here no fault is active and nothing runs
concurrently, so each request has exactly one correct outcome. The requests are not part of the history.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from itertools import chain, count, product
from random import Random
from typing import Any, Final

import msgspec

from raftstorm.checkers.raft.catalog import APPLICATION
from raftstorm.checkers.units import NS
from raftstorm.harness.simulation.bundled.protocol_model import MAX_COUNTER, ProtocolModel, Request, json_equal
from raftstorm.harness.simulation.cluster import CLIENT_PORT, SimulatedCluster
from raftstorm.harness.simulation.interface import Problem
from raftstorm.harness.systems.raft.connection import BAD_REQUEST, RaftConnection, dial
from raftstorm.harness.world import Disconnected, Unreachable

SERVED: Final = "requests-are-served"
CONFORMS: Final = "responses-follow-the-protocol"
DURABLE: Final = "data-survives-a-restart"
ONCE: Final = "retries-take-effect-once"

TIMEOUT_S: Final = 10.0
"""How long a request may take, including its retries."""
RETRY_INTERVAL_S: Final = 0.1
ROUNDS: Final = 2
SESSION_SHARE: Final = 0.5
_TRANSIENT_ERRORS: Final = frozenset(
    {"no-leader", "not-leader", "transferring", "not-ready", "change-under-way", "overwritten", "unavailable",
     "leader-changed", "read-not-confirmed", "not-transferred", "not-caught-up", "lease-expired"}
)  # fmt: skip
_IDEMPOTENT: Final = ("read", "transfer", "reconfigure")

PREFIX: Final = "probe/"
KEYS: Final = {
    "plain": (f"{PREFIX}plain/a", f"{PREFIX}plain/b", f"{PREFIX}plain/".ljust(1024, "é")),
    **{kind: (f"{PREFIX}{kind}/a", f"{PREFIX}{kind}/b") for kind in ("set", "counter", "queue", "list", "lock")},
}
"""The keys meant for each type. No workload uses them."""
ALL_KEYS: Final = [key for keys in KEYS.values() for key in keys]
WRONG_KEY_SHARE: Final = 0.1
ABORT_SHARE: Final = 0.3
SHORT_TTL_MS: Final = 1_500
LONG_TTL_MS: Final = 3_600_000

_VALUES: Final[tuple[Any, ...]] = (None, 0, 1, 1.0, True, "1", [1], [True], [1, 1], {"a": 1}, {"a": True}, {"b": 1})
_FALSE_CONDITION: Final = ["at-least", f"{PREFIX}0", 1]
_ELEMENTS: Final = (1, "1", "é", -MAX_COUNTER - 1)
_AMOUNTS: Final = (0, 1, 1, -1, -1, MAX_COUNTER, -MAX_COUNTER - 1)


class ProbeFailed(Exception):
    def __init__(self, rule: str, node: str, what: str) -> None:
        super().__init__(what)
        self.problem = Problem(rule, node, what)


class ProtocolProbe:
    """Sends every kind of request to an idle cluster and checks the responses.

    Its methods raise ProbeFailed on a wrong response."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._rng = cluster.world.random("probe")
        self._features = cluster.implementation.features
        self._stable_term: int | None = None
        """The term in which the cluster was at rest. While it lasts, no error is transient."""
        self._read_modes = ["linearizable", "sequential"]
        self._model = ProtocolModel()
        self._connections: dict[str, RaftConnection] = {}
        self._node = cluster.names[0]
        """The recipient of the last request."""
        self._index = 0
        """The highest log index in any response."""
        self._sessions = count(1)
        self._session: Request = {}
        """The session fields of the last command that had any."""
        self._last_in_session: tuple[Request, dict[str, Any]] | None = None

    async def check_administration(self) -> None:
        """Removes a follower, adds it back, and transfers the leadership."""
        if self._cluster.leader is None or (node := self._cluster.leader.node) is None:
            return
        voters = sorted(node.raft.configuration.voters)
        followers = [name for name in voters if name != node.raft.id]
        if "membership" in self._features and len(followers) > 1:
            removed = self._rng.choice(followers)
            for members in ([name for name in voters if name != removed], voters):
                await self._expect({"op": "reconfigure", "voters": members}, {"ok": True, "voters": members}, SERVED)
        if "transfer" in self._features and followers:
            target = self._rng.choice(followers)
            response = await self._call({"op": "transfer", "to": target})
            if self._leader() != target:  # an earlier attempt may have succeeded after its response
                self._compare({"op": "transfer", "to": target}, response, {"ok": True, "leader": target}, SERVED)
            elif (
                self._has_lasting_leases()
            ):  # a failed transfer ends leases for its term, so only a new term must have one
                self._read_modes.append("lease")

    def _has_lasting_leases(self) -> bool:
        """Returns True if leases last until the next heartbeat renews them, which a large drift bound prevents."""
        config: Any = self._cluster.machines[self._node].config
        return "leases" in self._features and config.raft.lease_s > 1.5 * config.heartbeat_interval_s

    async def check_requests(self) -> None:
        """Sends every kind of request and checks the responses.

        Some keys are left with a short time to live, so the cluster must come to rest before `check_state` is
        called."""
        self._index, self._stable_term = len(self._cluster.safety.committed), self._term()
        for request in MALFORMED:
            await self._expect(request, {"ok": False, "error": BAD_REQUEST, "definite": True})
        await self._execute(self._rng.choice(AT_THE_LIMITS))
        await self._check_read_timeout()
        generator = RequestGenerator(self._rng, self._model)
        for _ in range(ROUNDS):
            for request in generator.one_of_each():
                await self._execute(request)
        if APPLICATION in self._features:  # otherwise expiry is the harness's own code, and nothing waits for it
            await self._check_short_ttls(generator)

    async def _check_short_ttls(self, generator: RequestGenerator) -> None:
        generator.ttls_ms += (SHORT_TTL_MS, SHORT_TTL_MS)
        before_expiry = self._world.now() + SHORT_TTL_MS * NS // 2000
        expiring: list[Request] = [
            {"op": "write", "key": ALL_KEYS[0], "value": 1, "ttl_ms": SHORT_TTL_MS},
            {"op": "acquire", "key": KEYS["lock"][0], "ttl_ms": SHORT_TTL_MS},
        ]
        for request in chain(expiring, generator.one_of_each()):
            if self._world.now() < before_expiry:
                await self._execute(request)
        await self._execute({"op": "write", "key": ALL_KEYS[1], "value": 1, "ttl_ms": SHORT_TTL_MS})

    async def check_state(self, *, restarted: bool) -> None:
        """Reads all keys from every node, and retries the last command that had a session."""
        for key in [key for key, ttl_ms in self._model.ttls.items() if ttl_ms == SHORT_TTL_MS]:
            self._model.expire(key)
        self._stable_term = self._term()
        for name, mode in product(self._members(), ("stale", "linearizable")):  # at rest, no node is stale
            read = {"op": "read", "keys": ALL_KEYS, "mode": mode}
            await self._expect(read, self._model.execute(read, 0), DURABLE if restarted else CONFORMS, name)
        if self._last_in_session is not None:
            await self._expect(*self._last_in_session, ONCE)
        for connection in self._connections.values():
            connection.close()

    async def _check_read_timeout(self) -> None:
        unreachable = {"op": "read", "key": ALL_KEYS[0], "mode": "sequential", "min_index": 1 << 60, "timeout_s": 0.02}
        response = await self._send(self._rng.choice(self._members()), unreachable, timeout_s=1.0)
        self._compare(unreachable, response, {"ok": False, "error": "unavailable", "definite": True}, CONFORMS)

    async def _execute(self, request: Request) -> None:
        if request["op"] == "read":
            request = {**request, "mode": self._rng.choice(self._read_modes), "min_index": self._index}
        elif self._rng.random() < SESSION_SHARE:
            request = {**request, **self._next_session_fields()}
        response = await self._call(request)
        if response.get("error") == "session-expired" and self._may_have_expired():
            self._session, self._last_in_session = {}, None
            return
        expected = self._model.execute(request, response.get("index", 0))
        self._compare(request, response, expected, CONFORMS)
        self._index = max(self._index, response.get("index", 0))
        if "session" in request:
            result = {name: response[name] for name in (*expected, "index", "value") if name in response}
            self._last_in_session = request, result
            await self._check_retries(request, result)

    def _next_session_fields(self) -> Request:
        if self._session and self._rng.random() < SESSION_SHARE:
            self._session = {**self._session, "seq": self._session["seq"] + 1}
        else:
            opened = self._rng.choice(({}, {"opened": self._index}))
            self._session = {"session": f"probe-{next(self._sessions)}", "seq": 1, **opened}
        return self._session

    async def _check_retries(self, request: Request, result: dict[str, Any]) -> None:
        unknown = {"op": "generate", "session": "probe-unknown", "seq": 2}
        cases = [(request, result, ONCE)] * 2 + [(unknown, {"error": "session-expired", "definite": True}, CONFORMS)]
        if request["seq"] > 1:
            cases += [({**request, "seq": request["seq"] - 1}, {"error": "stale-sequence", "definite": False}, ONCE)]
        if self._may_have_expired():
            self._last_in_session = None
        else:
            await self._expect(*self._rng.choice(cases))

    def _may_have_expired(self) -> bool:
        """Returns True if sessions are so short-lived that the probe's own entries could outlast one."""
        return self._cluster.machines[self._node].config.session_ttl_entries < 500

    async def _expect(
        self, request: Request, expected: Mapping[str, Any], rule: str = CONFORMS, node: str | None = None
    ) -> None:
        self._compare(request, await self._call(request, node), expected, rule)

    def _compare(self, request: Request, response: dict[str, Any], expected: Mapping[str, Any], rule: str) -> None:
        for field, value in expected.items():
            if not json_equal(response.get(field), value):
                raise ProbeFailed(
                    rule, self._node, f"{self._node} {_describe_mismatch(request, response, field, value)}"
                )

    async def _call(self, request: Request, node: str | None = None) -> dict[str, Any]:
        """Returns the response, after retrying transient errors where that is safe."""
        operation = request.get("op")
        deadline = self._world.now() + int(TIMEOUT_S * NS)
        while True:
            leader = self._leader() if operation in ("transfer", "reconfigure") else None
            response = await self._send(node or leader or self._rng.choice(self._members()), request, TIMEOUT_S)
            if response.get("error") not in _TRANSIENT_ERRORS:
                return response
            may_retry = self._term() != self._stable_term and (response.get("definite") or operation in _IDEMPOTENT)
            if not may_retry or self._world.now() > deadline:
                what = f"{self._node} refuses {show(request)} with {response['error']} in a healed, idle cluster"
                raise ProbeFailed(SERVED, self._node, what)
            await self._world.sleep(RETRY_INTERVAL_S)

    async def _send(self, node: str, request: Request, timeout_s: float) -> dict[str, Any]:
        self._node = node
        try:
            async with self._world.timeout(timeout_s):
                if node not in self._connections or not self._connections[node].alive:
                    self._connections[node] = await dial(self._world, node, CLIENT_PORT, timeout_s=timeout_s)
                return await self._connections[node].send_request(request)
        except (TimeoutError, Unreachable, Disconnected):
            what = f"{node} does not respond to {show(request)} in a healed, idle cluster"
            raise ProbeFailed(SERVED, node, what) from None

    def _term(self) -> int:
        return max((machine.node.raft.term for machine in self._cluster.running if machine.node), default=0)

    def _leader(self) -> str | None:
        return None if self._cluster.leader is None else self._cluster.leader.name

    def _members(self) -> list[str]:
        leader = self._cluster.leader
        return (
            self._cluster.names if leader is None or not leader.node else sorted(leader.node.raft.configuration.voters)
        )


def _describe_mismatch(request: Request, response: dict[str, Any], field: str, expected: Any) -> str:
    actual = response.get(field)
    if field == "ok" and not actual:
        return f"refuses {show(request)} with {response.get('error')}"
    if field == "value" and isinstance(actual, list):
        for key, value, right in zip(request.get("keys", ()), actual, expected or (), strict=False):
            if not json_equal(value, right):
                return f"reads {show(value)} from {key[:20]}, but it should hold {show(right)}"
    return f"responds to {show(request)} with {field} {show(actual)} instead of {show(expected)}"


def show(value: Any) -> str:
    text = msgspec.json.encode(value).decode()
    return text if len(text) <= 160 else f"{text[:157]}..."


class RequestGenerator:
    """Generates client requests.

    Values are drawn from small sets, so that conditions are sometimes true and sometimes false."""

    def __init__(self, rng: Random, model: ProtocolModel) -> None:
        self._rng = rng
        self._model = model
        self.ttls_ms: tuple[int | None, ...] = (None, LONG_TTL_MS)

    def one_of_each(self) -> Iterator[Request]:
        """Yields every kind of command and read in random order. Each request is created when it is due."""
        choose, key = self._rng.choice, self._key
        kinds: list[Callable[[], Request]] = [
            lambda: {"op": "write", "key": key("plain"), "value": choose(_VALUES), **self._ttl()},
            lambda: {"op": "write", "key": key("plain"), "value": choose(_VALUES), **self._ttl()},
            lambda: {"op": "cas", "new": choose(_VALUES), **self._comparison("expected")},
            lambda: {"op": "set-add", "key": key("set"), "element": choose(_ELEMENTS)},
            lambda: {"op": "set-remove", "key": key("set"), "element": choose(_ELEMENTS)},
            lambda: {"op": "counter-add", "key": key("counter"), "amount": choose(_AMOUNTS)},
            lambda: {"op": "enqueue", "key": key("queue"), "element": choose(_VALUES[1:])},
            lambda: {"op": "enqueue", "key": key("queue"), "element": choose(_VALUES[1:])},
            lambda: {"op": "dequeue", "key": key("queue")},
            lambda: {"op": "drain", "key": key("queue")},
            lambda: {"op": "acquire", "key": key("lock"), **self._ttl()},
            lambda: {"op": "release", "key": (lock := key("lock")), "token": choose((self._model.token(lock) or 1, 1))},
            lambda: {"op": "generate"},
            *[lambda: {"op": "txn", "steps": self._steps()}] * 4,
            lambda: {"op": "read", "key": choose(ALL_KEYS)},
            lambda: {"op": "read", "key": key("set"), "contains": choose(_ELEMENTS)},
            lambda: {"op": "read", "keys": ALL_KEYS},
        ]
        self._rng.shuffle(kinds)
        return (create() for create in kinds)

    def _key(self, kind: str) -> str:
        keys = ALL_KEYS if self._rng.random() < WRONG_KEY_SHARE else KEYS[kind]
        return self._rng.choice((keys[0], self._rng.choice(keys)))

    def _ttl(self) -> Request:
        ttl_ms = self._rng.choice(self.ttls_ms)
        return {} if ttl_ms is None else {"ttl_ms": ttl_ms}

    def _comparison(self, field: str) -> Request:
        key = self._key("plain")
        current = self._model.execute({"op": "read", "key": key}, 0)["value"]
        return {"key": key, field: self._rng.choice((current, self._rng.choice(_VALUES)))}

    def _steps(self) -> list[list[Any]]:
        steps = [self._step() for _ in range(self._rng.randint(1, 4))]
        return [*steps, _FALSE_CONDITION] if self._rng.random() < ABORT_SHARE else steps

    def _step(self) -> list[Any]:
        choose, key = self._rng.choice, self._key
        steps = (
            ["r", choose(ALL_KEYS), None],
            ["w", key("plain"), choose(_VALUES)],
            ["append", key("list"), choose(_VALUES)],
            ["add", key("counter"), choose(_AMOUNTS)],
            ["is", *self._comparison("value").values()],
            ["at-least", key("counter"), choose((-1, 0, 1))],
            ["none", choose((PREFIX, f"{PREFIX}list/", key("plain"))), None],
        )
        return choose(steps)


def _nested(depth: int) -> Any:
    return [_nested(depth - 1)] if depth else 0


_KEY: Final = f"{PREFIX}limits"
_WRITE: Final = {"op": "write", "key": _KEY, "value": 1}
_READ: Final = {"op": "read", "key": _KEY}
AT_THE_LIMITS: Final[tuple[Request, ...]] = (
    {**_WRITE, "value": _nested(64)},
    {"op": "txn", "steps": [["w", _KEY, _nested(64)]]},
    {"op": "txn", "steps": [["at-least", f"{PREFIX}0", 0]] * 1000},
    {"op": "read", "keys": [f"{PREFIX}0"] * 1000},
    {**_READ, "timeout_s": 3600},
)
MALFORMED: Final[tuple[Request, ...]] = (
    {},
    {"op": "unknown"},
    {"op": "write", "key": _KEY},
    {"op": "cas", "key": _KEY, "new": 1},
    *({**_WRITE, "key": key} for key in ("", 1, "k" * 1025)),
    *({**_WRITE, "value": value} for value in (_nested(65), {"a": _nested(64)})),
    *({**_WRITE, "ttl_ms": ttl_ms} for ttl_ms in (0, True, 1.5, MAX_COUNTER + 1)),
    *({**_WRITE, **fields} for fields in ({"seq": 1}, {"opened": 0}, {"session": "s"}, {"session": "s", "seq": 0})),
    {**_WRITE, "session": "s", "seq": 1, "opened": -1},
    {"op": "enqueue", "key": _KEY, "element": None},
    *({"op": "set-add", "key": _KEY, "element": element} for element in (True, 1.5, MAX_COUNTER + 1)),
    {"op": "counter-add", "key": _KEY, "amount": "1"},
    {"op": "release", "key": _KEY, "token": 0},
    *({"op": "txn", "steps": steps} for steps in ([], "r", [["r", _KEY]], [["x", _KEY, 1]], [["add", _KEY, "1"]])),
    {"op": "txn", "steps": [["w", _KEY, _nested(65)]]},
    *({"op": "read", "keys": keys} for keys in ([], [1], ["k"] * 1001)),
    *({**_READ, "timeout_s": timeout_s} for timeout_s in (-1, True, 3601)),
    *({**_READ, "mode": mode} for mode in ("unknown", [0])),
    {**_READ, "min_index": -1},
    {"op": "transfer"},
    {"op": "reconfigure", "voters": "n1"},
    {"op": "reconfigure", "voters": ["unknown"]},
)
