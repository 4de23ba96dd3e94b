"""The client that sends requests typed by the user during a live run.

Like workload clients, it uses a session and tracks the highest index it has seen. Its operations are not checked, so it
must not write to the workloads' keys.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.system import Definite, Indefinite
from raftstorm.harness.plugins.workload import Workload, owner
from raftstorm.harness.simulation.bundled.commands import is_command, parse_request
from raftstorm.harness.simulation.cluster import SimulatedCluster, SimulatedSystem
from raftstorm.harness.simulation.inspection import resolve_node
from raftstorm.harness.steering.help_text import ASK_USAGE
from raftstorm.harness.systems.raft.client import RaftSession

SESSION: Final = "you"
TIMEOUT_S: Final = 30.0
"""The request timeout. It is long because the user may step through every message."""
AGAIN: Final = "again"


class UserClient(ABC):
    """Parses, numbers and describes the user's requests. `last_response` describes the last response."""

    def __init__(self, workloads: Sequence[Workload]) -> None:
        self._workloads = workloads
        self._numbers_commands = True
        self._last: dict[str, Any] | None = None
        """The last command, as it was sent."""
        self._count = 0
        self._newest = 0
        """The highest log index that it has seen."""
        self.last_response: str | None = None

    @abstractmethod
    async def _request(self, node: str, request: Mapping[str, Any]) -> Mapping[str, Any]:
        """Returns the successful response. Raises Definite or Indefinite."""

    def _parse(self, words: Sequence[str]) -> dict[str, Any]:
        if list(words) == [AGAIN]:
            if self._last is None:
                raise BadInput("There is no earlier command to send again.")
            return dict(self._last)
        try:
            request = parse_request(words)
        except ValueError as error:
            raise BadInput(f"Invalid request: {error}.") from error
        if is_command(request):
            self._check_keys(request)
        if request.get("mode") == "sequential" and not request["min_index"]:
            request["min_index"] = self._newest
        return request

    def _check_keys(self, request: Mapping[str, Any]) -> None:
        keys = [request["key"]] if "key" in request else [step[1] for step in request.get("steps", ())]
        for key in keys:
            if owner(self._workloads, Invocation(f="write", key=str(key))) is not None:
                raise BadInput(f"{key} belongs to a checked workload: use another key.")

    def _prepare(self, node: str, request: dict[str, Any]) -> str:
        """Gives a command its number, and returns the description of the request."""
        if is_command(request):
            if self._numbers_commands and "seq" not in request:
                self._count += 1
                request |= {"session": SESSION, "seq": self._count, "opened": 0}
            self._last = request
        return f"you -> {node}: {describe_request(request)}"

    async def _exchange(self, node: str, request: Mapping[str, Any]) -> str:
        """Sends a request, and returns the description of its outcome."""
        try:
            response = await self._request(node, request)
        except (Definite, Indefinite) as error:
            indefinite = isinstance(error, Indefinite) and request["op"] != "read"
            outcome = f"{error}{'; indeterminate: it may have happened' if indefinite else ''}"
        else:
            self._newest = max(self._newest, response.get("index", 0))
            outcome = describe_response(response)
        self.last_response = f"{node} -> you: {outcome}"
        return self.last_response


class InteractiveClient(UserClient):
    """The user's client in a simulation, where a response arrives only once the user lets time pass."""

    def __init__(self, cluster: SimulatedCluster, workloads: Sequence[Workload]) -> None:
        super().__init__(workloads)
        self._cluster = cluster
        self._system = SimulatedSystem(cluster)
        self._sessions: dict[str, RaftSession] = {}
        self.waiting = 0
        """The number of its unanswered requests."""

    def check(self, words: Sequence[str]) -> None:
        """Raises BadInput if the words are not a node and a valid request."""
        self._address(words)

    def send(self, words: Sequence[str], on_response: Callable[[str], object]) -> str:
        """Sends a request and returns its description. The callback later receives a description of the response."""
        node, request = self._address(words)
        description = self._prepare(node, request)
        self.waiting += 1
        self._cluster.world.spawn(self._send(node, request, on_response), name="guest")
        return description

    def _address(self, words: Sequence[str]) -> tuple[str, dict[str, Any]]:
        if len(words) < 2:
            raise BadInput(ASK_USAGE)
        return resolve_node(self._cluster, words[0]), self._parse(words[1:])

    async def _send(self, node: str, request: Mapping[str, Any], on_response: Callable[[str], object]) -> None:
        text = await self._exchange(node, request)
        self.waiting -= 1
        on_response(text)

    async def _request(self, node: str, request: Mapping[str, Any]) -> Mapping[str, Any]:
        if node not in self._sessions:
            where = next(each for each in self._cluster.nodes if each.name == node)
            self._sessions[node] = self._system.connect(
                self._cluster.world, where, timeout_s=TIMEOUT_S, session=SESSION
            )
        return await self._sessions[node].request(request)


def describe_request(request: Mapping[str, Any]) -> str:
    """Returns a label such as 'counter-add likes 1 (request 1 of session you)'."""
    hidden = ("op", "session", "seq", "opened", "mode", "min_index", "timeout_s")
    text = " ".join([request["op"], *(str(value) for name, value in request.items() if name not in hidden)])
    if "seq" in request:
        return f"{text} (request {request['seq']} of session {request['session']})"
    if request.get("mode") == "sequential":
        return f"{text}, as of entry {request['min_index']} or later"
    return f"{text}, {request['mode']}" if "mode" in request else text


def describe_response(response: Mapping[str, Any]) -> str:
    """Returns a label such as 'ok, entry 5' or 'ok, 1, as of entry 5'."""
    if "value" in response:
        position = f", as of entry {response['index']}" if "index" in response else ""
        return f"ok, {response['value']!r}{position}"
    parts = [f"{name} {response[name]}" for name in ("token", "matched") if name in response]
    return ", ".join(["ok", *parts, f"entry {response['index']}"] if "index" in response else ["ok", *parts])
