"""The user's own client: it sends requests typed at the keyboard, through any node, and can repeat them.

It works like the clients of the workloads: its commands belong to a session, and a sequential read carries the highest
log index that it has seen. But its operations are not judged, so it writes only to keys of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from raftstorm.harness.client import Invocation
from raftstorm.harness.errors import BadInput
from raftstorm.harness.simulation.bundled.commands import is_command, parse_request
from raftstorm.harness.simulation.cluster import SimulatedCluster, SimulatedSystem
from raftstorm.harness.simulation.insight import whom
from raftstorm.harness.system import Definite, Indefinite
from raftstorm.harness.systems.raft.client import RaftKeyValue
from raftstorm.harness.workload import Workload, owner

SESSION: Final = "you"
PATIENCE_S: Final = 30.0
"""The user may look at each message before there is an answer."""
AGAIN: Final = "again"


class Guest:
    """`answered`: the last answer, in words."""

    def __init__(self, cluster: SimulatedCluster, workloads: Sequence[Workload]) -> None:
        self._cluster = cluster
        self._workloads = workloads
        self._system = SimulatedSystem(cluster)
        self._sessions: dict[str, RaftKeyValue] = {}
        self._last: dict[str, Any] | None = None
        """The last command, as it was sent."""
        self._count = 0
        self._newest = 0
        """The highest log index that it has seen."""
        self.waiting = 0
        """The number of its unanswered requests."""
        self.answered: str | None = None

    def check(self, words: Sequence[str]) -> None:
        """Raises BadInput."""
        self._meant(words)

    def ask(self, words: Sequence[str], tell: Callable[[str], object]) -> str:
        """Sends a request; `tell` gets the answer, in words."""
        node, request = self._meant(words)
        if is_command(request) and "seq" not in request:
            self._count += 1
            request |= {"session": SESSION, "seq": self._count, "opened": 0}
        if "seq" in request:
            self._last = request
        self.waiting += 1
        self._cluster.world.spawn(self._do(node, request, tell), name="guest")
        return f"you -> {node}: {request_words(request)}"

    def _meant(self, words: Sequence[str]) -> tuple[str, dict[str, Any]]:
        if len(words) < 2:
            raise BadInput("ask takes a node, and what to ask it: ask n2 write x 5; ask leader read x.")
        node = whom(self._cluster, words[0])
        if list(words[1:]) == [AGAIN]:
            if self._last is None:
                raise BadInput("You have sent no command yet that could be sent again.")
            return node, dict(self._last)
        try:
            request = parse_request(words[1:])
        except ValueError as error:
            raise BadInput(f"A node does not understand that: {error}.") from error
        if is_command(request):
            self._check_keys(request)
        if request.get("mode") == "sequential" and not request["min_index"]:
            request["min_index"] = self._newest
        return node, request

    def _check_keys(self, request: Mapping[str, Any]) -> None:
        keys = [request["key"]] if "key" in request else [step[1] for step in request.get("steps", ())]
        for key in keys:
            if owner(self._workloads, Invocation(f="write", key=str(key))) is not None:
                raise BadInput(f"{key} belongs to the clients, whose writes are judged: take a key of another name.")

    async def _do(self, node: str, request: Mapping[str, Any], tell: Callable[[str], object]) -> None:
        try:
            answer = await self._session(node).ask(request)
        except (Definite, Indefinite) as error:
            unsure = isinstance(error, Indefinite) and request["op"] != "read"
            came = f"{error}{'; it may have happened' if unsure else ''}"
        else:
            self._newest = max(self._newest, answer.get("index", 0))
            came = answer_words(answer)
        self.waiting -= 1
        self.answered = f"{node} -> you: {came}"
        tell(self.answered)

    def _session(self, node: str) -> RaftKeyValue:
        if node not in self._sessions:
            where = next(each for each in self._cluster.nodes if each.name == node)
            self._sessions[node] = self._system.connect(
                self._cluster.world, where, timeout_s=PATIENCE_S, session=SESSION
            )
        return self._sessions[node]


def request_words(request: Mapping[str, Any]) -> str:
    """'counter-add likes 1 (request 1 of session you)'"""
    left_out = ("op", "session", "seq", "opened", "mode", "min_index", "timeout_s")
    said = " ".join([request["op"], *(str(value) for name, value in request.items() if name not in left_out)])
    if "seq" in request:
        return f"{said} (request {request['seq']} of session {request['session']})"
    if request.get("mode") == "sequential":
        return f"{said}, as of entry {request['min_index']} or later"
    return f"{said}, {request['mode']}" if "mode" in request else said


def answer_words(answer: Mapping[str, Any]) -> str:
    """'ok, entry 5'; 'ok, 1, as of entry 5'"""
    if "value" in answer:
        return f"ok, {answer['value']!r}, as of entry {answer.get('index')}"
    facts = [f"{name} {answer[name]}" for name in ("token", "matched") if name in answer]
    return ", ".join(["ok", *facts, f"entry {answer['index']}"] if "index" in answer else ["ok", *facts])
