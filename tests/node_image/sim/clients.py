"""Session clients that retry until they get a result, and the check of their responses.

Responses carry a log index and `Safety` knows the committed log, so consistency is checked exactly and without a
search, against the independent `Reference` model.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from typing import Any, Final

from raftstorm.harness.simulation.safety import Violation
from tests.node_image.sim.cluster import Cluster
from tests.node_image.sim.generator import RequestGenerator
from tests.node_image.sim.reference_model import Expected, Reference

TIMEOUT_S: Final = 0.4
PAUSE_S: Final = 0.03
FINAL_ERRORS: Final = ("held", "not-held", "condition-failed")
"""Errors that are final results: the command was applied and changed nothing."""


@dataclass
class Outcome:
    """A completed operation. When it began, `floor` was the highest index that any client had seen, and `own` the
    highest that its own client had seen."""

    request: dict[str, Any]
    floor: int
    own: int
    response: dict[str, Any] = field(default_factory=dict)


class Client:
    """Runs one operation at a time, retrying until it completes."""

    def __init__(self, pool: ClientPool, name: str, rng: random.Random) -> None:
        self.name = name
        self._pool = pool
        self._rng = rng
        self._seq = 0
        self._index = 0
        self._generator = RequestGenerator(name, rng)
        self._attempt = 0
        self._outcome = Outcome({}, 0, 0)

    def begin(self) -> None:
        """Starts the next operation."""
        self._outcome = Outcome(self._next_request(), self._pool.highest_index, self._index)
        self._pool.waiting.add(self.name)
        self._try()

    def _next_request(self) -> dict[str, Any]:
        if self._rng.random() < 0.4:
            return {**self._generator.read(), "min_index": self._index, "timeout_s": TIMEOUT_S}
        self._seq += 1
        return {**self._generator.command(), "session": self.name, "seq": self._seq, "opened": 0}

    def _try(self) -> None:
        self._attempt += 1
        attempt = self._attempt
        cluster = self._pool.cluster
        node = self._rng.choice(cluster.names)
        request = {"id": attempt, **self._outcome.request}
        if request["op"] != "read" and attempt > 1:
            self._pool.retries += 1
        connection = cluster.send(node, request, lambda response: self._on_response(attempt, response))
        cluster.scheduler.after(TIMEOUT_S, lambda: self._timed_out(attempt, connection))

    def _timed_out(self, attempt: int, connection: int) -> None:
        if attempt == self._attempt:
            self._pool.cluster.disconnect(connection)
            self._try()

    def _on_response(self, attempt: int, response: dict[str, Any]) -> None:
        if attempt != self._attempt:
            return
        if not response["ok"] and response["error"] not in FINAL_ERRORS:
            self._on_error(response)
            return
        self._attempt += 1
        self._outcome.response = response
        self._index = max(self._index, response.get("index", 0))
        self._generator.learn(self._outcome.request, response)
        self._pool.completed(self, self._outcome)

    def _on_error(self, response: dict[str, Any]) -> None:
        if response["error"] in ("session-expired", "stale-sequence", "bad-request"):
            raise Violation(f"{self.name} got {response} for {self._outcome.request}")
        attempt = self._attempt
        self._pool.cluster.scheduler.after(PAUSE_S, lambda: self._try() if attempt == self._attempt else None)


class ClientPool:
    def __init__(self, cluster: Cluster, count: int) -> None:
        self.cluster = cluster
        self.stopped = False
        self.waiting: set[str] = set()
        """Clients in the middle of an operation."""
        self.outcomes: list[Outcome] = []
        self.retries = 0
        self.expired = 0
        """The number of leases that expired."""
        self.highest_index = 0
        """The highest index in any linearizable response so far. Later operations must not precede it."""
        rng = random.Random(cluster.rng.random())
        self.clients = [Client(self, f"c{number}", random.Random(rng.random())) for number in range(count)]
        for client in self.clients:
            cluster.scheduler.after(rng.random() * 0.1, client.begin)

    def completed(self, client: Client, outcome: Outcome) -> None:
        self.outcomes.append(outcome)
        self.waiting.discard(client.name)
        if outcome.request.get("mode") not in ("sequential", "stale"):
            self.highest_index = max(self.highest_index, outcome.response.get("index", 0))
        if not self.stopped:
            self.cluster.scheduler.after(PAUSE_S, client.begin)

    def check(self) -> None:
        """Checks every response against the committed log. Raises Violation."""
        reference = Reference(self.cluster.safety.committed)
        for outcome in self.outcomes:
            check(outcome, reference)
        self.expired = reference.expired


def check(outcome: Outcome, reference: Reference) -> None:
    """Checks one response against the committed log. Raises Violation."""
    request, response = outcome.request, outcome.response
    if request["op"] == "read":
        correct = response["value"] == reference.read(request, response["index"])
        least = {"stale": 0, "sequential": outcome.own}.get(request["mode"], outcome.floor)
        correct = correct and response["index"] >= least
    else:
        least = outcome.floor + 1
        correct = _is_correct(outcome, reference.done(request["session"], request["seq"]), least)
    if not correct:
        raise Violation(f"{request} got {response}, expected at least index {least}")


def _is_correct(outcome: Outcome, done: tuple[int, Expected] | None, least: int) -> bool:
    if done is None or done[0] < least:
        return False
    index, expected = done
    if isinstance(expected, str):
        return outcome.response.get("error") == expected
    fields = {name: value for name, value in outcome.response.items() if name not in ("id", "ok")}
    return fields == {"index": index, **expected}
