"""The base class of clients that are programs in any language (docs/guides/client-programs.md).

It is an ordinary `Client` whose operations are generated, so timeouts, outcomes, status, hooks and faults work as they
do for a Python library. The generated methods only wait for a pipe, so they run on the harness's loop, not on a thread.
"""

from __future__ import annotations

import asyncio
import shlex
import sys
from collections.abc import Callable, Mapping, Sequence
from inspect import signature
from itertools import count
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins import unknown
from raftstorm.harness.plugins.declarations import declared_parameters
from raftstorm.harness.plugins.forms import Unsupported
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Indefinite, NotLeader, Refused, Response, Status
from raftstorm.harness.systems.custom.client import Client
from raftstorm.harness.systems.custom.operations import OPERATIONS, UPDATES, BadResult, to_response
from raftstorm.harness.systems.custom.program_protocol import EXITED, MALFORMED, ProgramProcess, ProgramResponse, quote
from raftstorm.harness.systems.custom.program_supervisor import ProgramSupervisor
from raftstorm.harness.systems.custom.session import ON_HARNESS_LOOP

F = TypeVar("F", bound=Callable[..., Any])

STATUS: Final = "status"
LOG_ENTRIES: Final = "log_entries"
_ERRORS: Final = {"failed": Definite, "refused": Refused, "not-leader": NotLeader, "unsupported": Unsupported}
_client_numbers: Final = count(1)


def _on_harness_loop(method: F) -> F:
    setattr(method, ON_HARNESS_LOOP, True)
    return method


class ProgramClient(Client):
    """A client whose operations are performed by a program, which reads and writes one JSON object per line.

    Set `operations`, and either `service` or `command`. See `raftstorm docs client-programs` for the protocol."""

    service: str | None = None
    """The service of the compose file that is the program. It runs inside the cluster's network."""
    command: str | Sequence[str] = ()
    """The program as a command on this machine, which starts in the directory of this class's file."""
    operations: Sequence[str] = ()
    """The standard operations that the program implements, such as "read", "write" and "status"."""

    _program: ProgramSupervisor
    _declared: type[Any]
    _process: ProgramProcess | None = None
    _number = 0

    def __init_subclass__(cls) -> None:
        names = vars(cls).get("operations", ())
        if not isinstance(names, tuple | list):
            raise BadInput(f"{cls.__name__}.operations must be a tuple of names, not {names!r}.")
        for name in names:
            if name not in (*OPERATIONS, *_OTHER_METHODS):
                raise unknown("operation", str(name), [*OPERATIONS, *_OTHER_METHODS])
            if name not in vars(cls):
                setattr(cls, name, _OTHER_METHODS.get(name) or _forward(name))

    @classmethod
    def _supervisor(cls, environment: Mapping[str, str], timeout_s: float) -> ProgramSupervisor:
        if bool(cls.service) == bool(cls.command):
            raise BadInput(f"{cls.__name__} must set either `service` or `command`.")
        command = shlex.split(cls.command) if isinstance(cls.command, str) else list(map(str, cls.command))
        file = getattr(sys.modules.get(cls.__module__), "__file__", None)
        return ProgramSupervisor(command, Path(file).parent if file else Path.cwd(), environment, timeout_s)

    def request(self, op: str, /, **arguments: Any) -> Any:
        """Sends the program a request of your own, and returns the response's `value`. Call it in a blocking method.

        An error response raises Definite, Refused, NotLeader or Indefinite."""
        if self._process is None:
            raise Definite("not-connected")
        exchange = asyncio.wait_for(self._exchange(op, arguments), self.timeout)
        response, _ = asyncio.run_coroutine_threadsafe(exchange, self._harness_loop).result()
        return None if response.value is msgspec.UNSET else response.value

    @_on_harness_loop
    async def connect(self) -> None:
        self._process, self._number = await self._program.process(self.node), next(_client_numbers)
        serving = [node for node in self._nodes.values() if node.layout.supporting_ports is None]
        settings = {
            **self._address(self.node),
            "nodes": [self._address(node) for node in serving],
            "timeout_ms": round(self.timeout * 1000),
            "parameters": {name: getattr(self, name) for name in declared_parameters(self._declared)},
        }
        await self._exchange("connect", settings)

    def close(self) -> None:
        process, request = self._process, {"op": "close", "client": self._number}

        def send() -> None:
            if process is not None and not process.exited.is_set():
                process.send(request).cancel()

        if not self._harness_loop.is_closed():
            self._harness_loop.call_soon_threadsafe(send)

    def _address(self, node: Node) -> dict[str, Any]:
        host, port = (node.name, node.layout.client_port) if self.service else (node.host, node.port)
        return {"node": node.name, "host": host, "port": port}

    async def _exchange(self, op: str, arguments: Mapping[str, Any]) -> tuple[ProgramResponse, bytes]:
        assert self._process is not None, "sessions connect first"
        if reserved := {"id", "op", "client"}.intersection(arguments):
            raise TypeError(f"a request cannot have an argument named {min(reserved)!r}")
        if self._process.exited.is_set():  # Definite would keep this client, which the next process does not know
            raise Indefinite(EXITED)
        forms = self._choose_forms(arguments.get("key")) if op not in ("connect", STATUS, LOG_ENTRIES) else {}
        request = {"op": op, "client": self._number, **({"forms": forms} if forms else {}), **arguments}
        response, line = await self._process.send(request)
        self._current_call.takes_turns = False  # these have been sent already
        for text in response.requests:
            self.record_request(text)
        if response.error is not None:
            raise _ERRORS.get(response.outcome or "", Indefinite)(quote(response.error.encode()))
        return response, line

    def _choose_forms(self, key: str | None) -> dict[str, Any]:
        """The program cannot ask for a form, so each request has one of every family."""
        per_key = {name: getattr(type(self), name).per_key for name in self._current_call.chooser.names}
        return {
            name: getattr(self, name)(key if per_key[name] else None) for name in per_key if key or not per_key[name]
        }

    def _malformed(self, op: str, line: bytes, advice: str) -> Indefinite:
        self._program.problems.add(f"returned a wrong kind of value for {op}", f"{quote(line)} ({advice})")
        return Indefinite(MALFORMED)


def _forward(name: str) -> Callable[..., Any]:
    _, *parameters = signature(OPERATIONS[name]).parameters

    async def operation(self: ProgramClient, *arguments: Any, **keywords: Any) -> Response:
        response, line = await self._exchange(name, dict(zip(parameters, arguments, strict=False), **keywords))
        if response.value is msgspec.UNSET and name not in UPDATES:
            raise self._malformed(name, line, "`value` is missing; write null if there is none")
        try:
            result = to_response(type(self), name, response.value)
        except BadResult as error:
            expected = "true or false" if name in ("cas", "set_contains") else error.expected.partition(":")[0]
            raise self._malformed(name, line, f"expected {expected}") from None
        return result if response.log_index is None else msgspec.structs.replace(result, log_index=response.log_index)

    vars(operation)["__signature__"] = signature(OPERATIONS[name])
    return _on_harness_loop(operation)


def _without_null_numbers(value: Any) -> Any:
    """A number that is null is unknown, like one that is left out."""
    if not isinstance(value, dict):
        return value
    known = (name for name in value if value[name] is not None or name not in ("term", "commit", "applied"))
    return {name: _without_null_numbers(value[name]) for name in known}


@_on_harness_loop
async def _status(self: ProgramClient) -> Any:
    response, line = await self._exchange(STATUS, {})
    value = _without_null_numbers(response.value)
    try:
        if isinstance(value, dict) and "role" not in value:
            return msgspec.convert(value, dict[str, Status | str])
        return msgspec.convert(value, Status | str | None)
    except msgspec.ValidationError as error:
        raise self._malformed(STATUS, line, f'expected a role such as "leader": {error}') from None


@_on_harness_loop
async def _delete(self: ProgramClient, key: str) -> None:
    await self._exchange("delete", {"key": key})


@_on_harness_loop
async def _log_entries(self: ProgramClient, first: int, last: int, group: str = "") -> Any:
    response, _ = await self._exchange(
        LOG_ENTRIES, {"first": first, "last": last, **({"group": group} if group else {})}
    )
    return None if response.value is msgspec.UNSET else response.value


@_on_harness_loop
async def _transfer_leadership(self: ProgramClient, to: str) -> None:
    await self._exchange("transfer_leadership", {"to": to})


_OTHER_METHODS: Final[Mapping[str, Callable[..., Any]]] = {
    STATUS: _status,
    "delete": _delete,
    LOG_ENTRIES: _log_entries,
    "transfer_leadership": _transfer_leadership,
}
