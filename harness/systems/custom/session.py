"""A session backed by a user's client: it connects on demand, enforces timeouts and classifies exceptions."""

from __future__ import annotations

import asyncio
import logging
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from math import inf
from traceback import walk_tb
from typing import Any, Final

import msgspec

from raftstorm.checkers.formatting.exception_text import describe_exception, package_of
from raftstorm.checkers.servers.stack_traces import bounded
from raftstorm.harness.plugins.forms import CURRENT_CALL, Call, FormChooser
from raftstorm.harness.plugins.install_advice import missing_library_advice
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.session import Transactions
from raftstorm.harness.plugins.system import Definite, Indefinite, NotLeader, Response
from raftstorm.harness.systems.custom import operations
from raftstorm.harness.systems.custom.broker_operations import derived_operations
from raftstorm.harness.systems.custom.client_thread import CallResult, ClientThread, Job, uses_native_code
from raftstorm.harness.systems.custom.repeated_errors import RepeatedErrors
from raftstorm.harness.systems.request_guard import NO_HELLO, TIMEOUT
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.sanitize import encodable

log = logging.getLogger("raftstorm.client")

ON_HARNESS_LOOP: Final = "raftstorm_on_harness_loop"
"""The attribute of a client's coroutine method that never blocks, and so needs no thread."""
PROGRAMMING_ERRORS: Final = (
    *(AssertionError, AttributeError, ImportError, IndexError, KeyError, ModuleNotFoundError, NameError),
    *(NotImplementedError, TypeError, UnboundLocalError, ValueError, ZeroDivisionError),
)
MAX_MESSAGE_CHARACTERS: Final = 200
"""Every failed operation stores its error, and a server may respond with a whole page."""


def error_text(error: BaseException) -> str:
    """Returns an exception's class and message for the history."""
    try:
        message = " ".join(mask(str(error), foreign=True).split())
    except Exception:  # the class is the user's
        message = ""
    return f"{type(error).__name__}: {shortened(message)}" if message else type(error).__name__


def shortened(masked: str, limit: int = MAX_MESSAGE_CHARACTERS) -> str:
    """Masking must come first, so that no secret is split."""
    return encodable(bounded(masked, limit))


class NotConnected(Definite):
    """The client could not connect, so the operation was not attempted."""


class Denied(Definite):
    """The login is wrong, or lacks a privilege. Waiting does not cure that, so in `setup_cluster` it ends the run."""


@dataclass
class ClientErrors:
    """Classifies and logs the exceptions of one client class during one run."""

    client: type[Any]
    logged: set[tuple[str, type]] = field(default_factory=set)
    closing: set[Future[CallResult]] = field(default_factory=set)
    close_bug: BaseException | None = None
    """A programming error in `close`. That method runs in the background, so this is raised when the run ends."""
    nodes: Mapping[str, Node] = field(default_factory=dict)
    """The run's nodes, which every instance of the class can address."""
    blocked: dict[Job, tuple[str, float]] = field(default_factory=dict)
    """The calls that were running when they were abandoned, each with its node and that time."""
    forms: FormChooser = field(default_factory=FormChooser)
    repeated: RepeatedErrors = field(default_factory=RepeatedErrors)

    def describe(self, error: BaseException) -> str:
        description = describe_exception(error, self._packages() - {"raftstorm"})
        return mask(description, foreign=True) + missing_library_advice(error)

    def is_bug(self, error: BaseException) -> bool:
        """Returns True for an error such as a NameError that does not come from within a third-party library."""
        known = self._packages() | sys.stdlib_module_names
        frames = walk_tb(error.__traceback__)
        return type(error) in PROGRAMMING_ERRORS and all(package_of(frame) in known for frame, _ in frames)

    def log_once(self, method: str, error: BaseException) -> None:
        if (method, type(error)) not in self.logged:
            self.logged.add((method, type(error)))
            log.warning("first %s from %s()", type(error).__name__, method, exc_info=error)

    def _packages(self) -> set[str]:
        return {base.__module__.partition(".")[0] for base in self.client.__mro__}


@dataclass
class _Connection:
    """One instance of the user's class. Its methods run on `thread`."""

    thread: ClientThread = field(default_factory=ClientThread)
    harness_loop: asyncio.AbstractEventLoop = field(default_factory=asyncio.get_running_loop)
    client: Any = None
    connected: bool = False
    call: Job | None = None
    operation: Call | None = None


class ClientSession:
    """The base of the classes that `session_class` creates."""

    def __init__(self, errors: ClientErrors, node: Node, *, timeout_s: float, session: str) -> None:
        self.session = session
        self._errors = errors
        self._node = node
        self._timeout_s = timeout_s
        self._connection: _Connection | None = None
        self._last_caller: Any = None
        """The client that made the last call. An error closes its connection."""

    @property
    def is_connected(self) -> bool:
        return self._connection is not None and self._connection.connected

    @property
    def redirected_to(self) -> tuple[str, int] | None:
        """The address that the last call resolved. Several addresses mean discovery, which reveals no target."""
        resolved = getattr(self._last_caller, "_resolved", ())
        return next(iter(resolved)) if len(resolved) == 1 else None

    @property
    def resolved_service(self) -> str | None:
        """The name of the node at `redirected_to`."""
        if (address := self.redirected_to) is None:
            return None
        hosts = (host for (host, _), target in self._node.routes.items() if target == address)
        return next((host for host in hosts if host in self._errors.nodes), None)

    async def call(self, method: str, /, *arguments: Any, **keywords: Any) -> Any:
        """Calls a method of the client. Raises Definite, Indefinite, or the client's programming error."""

        def invoke(client: Any) -> Any:
            client._resolved, self._last_caller = frozenset(), client
            result = getattr(client, method)(*arguments, **keywords)
            return list(result) if hasattr(result, "__next__") else result  # a lazy result may block

        self._last_caller = None
        return await self._call(method, invoke)

    async def _call(self, method: str, invoke: Callable[[Any], Any]) -> Any:
        connection = self._connection = self._connection or _Connection()
        deadline = connection.harness_loop.time() + self._timeout_s
        try:
            if not connection.connected:
                await self._run(connection, "connect", lambda: self._create(connection).connect(), deadline)
                connection.connected = True
            return await self._run(connection, method, lambda: invoke(connection.client), deadline)
        except TimeoutError:
            self.close()
            raise (Indefinite(TIMEOUT) if connection.connected else NotConnected(NO_HELLO)) from None
        except BaseException as error:
            needs_other_server = self._node.proxy and isinstance(error, NotLeader)
            if needs_other_server or not (connection.connected and isinstance(error, Definite)):
                self.close()
            raise

    async def call_hook(self, hook: str, timeout_s: float, /, **keywords: Any) -> Any:
        """Calls a hook or a fault method, even if `connect` fails. Raises like `call`."""
        failure = None
        try:
            await self._call("connect", lambda client: None)
        except Definite as error:
            failure = error
        connection = self._connection = self._connection or _Connection()

        def invoke() -> Any:
            client = connection.client if connection.connected else self._create(connection)
            client.timeout = timeout_s
            return getattr(client, hook)(**keywords)

        try:
            async with asyncio.timeout(timeout_s):
                return await self._run(connection, hook, invoke)
        except TimeoutError:
            raise Indefinite(TIMEOUT) from None
        except (AttributeError, TypeError):
            if failure is None:
                raise
            raise failure from failure.__cause__  # the hook needs what `connect` would have set

    def _create(self, connection: _Connection) -> Any:
        client = connection.client = self._errors.client()
        vars(client).update(node=self._node, host=self._node.host, port=self._node.port, timeout=self._timeout_s)
        client._harness_loop, client._nodes = connection.harness_loop, self._errors.nodes
        client._current_call = connection.operation
        if self._node.client_group:
            client._nodes = self._node.client_views[self._node.client_group]
        return client

    async def _run(
        self, connection: _Connection, method: str, function: Callable[[], Any], deadline: float = inf
    ) -> Any:
        connection.operation = CURRENT_CALL.get() or Call(self._errors.forms)
        if connection.client is not None:
            connection.client._current_call = connection.operation
        if hasattr(getattr(self._errors.client, method, None), ON_HARNESS_LOOP):
            async with asyncio.timeout_at(deadline if deadline < inf else None):
                value, error = await _outcome_of(function)
        else:
            connection.call = connection.thread.call(function, connection.harness_loop, deadline)
            value, error = await connection.call.outcome
        self._errors.repeated.observe(self._node, method, connection.client, error)
        if error is None:
            return value
        explicit = isinstance(error, Definite | Indefinite)
        if explicit and connection.connected:
            raise error
        self._errors.log_once(method, error)
        reason = str(error) if explicit else error_text(error)
        if isinstance(error, (NotLeader, *self._errors.client.not_leader_errors)):
            raise NotLeader(reason) from error
        definite = isinstance(error, tuple(self._errors.client.definite_errors))
        if not definite and self._errors.is_bug(error):
            raise error
        if not connection.connected:
            raise NotConnected(f"connect: {reason}") from error
        raise (Definite if definite else Indefinite)(reason) from error

    def close(self) -> None:
        """Closes the client in the background."""
        connection, self._connection = self._connection, None
        if connection is None:
            return
        thread = connection.thread
        blocked = connection.call is not None and connection.call.is_running and not thread.cancel()
        if blocked and connection.connected and connection.call is not None:
            self._errors.blocked = {job: since for job, since in self._errors.blocked.items() if job.is_running}
            self._errors.blocked[connection.call] = self._node.name, time.monotonic()
        if blocked and connection.connected and not uses_native_code(connection.client):
            # Closing a connection from another thread is the only way to interrupt a blocking call.
            thread.stop()
            thread = ClientThread()
        closing = thread.submit(lambda: None if connection.client is None else connection.client.close())
        thread.stop()
        if connection.connected:  # otherwise `close` may well miss attributes that `connect` sets
            self._errors.closing.add(closing)
            closing.add_done_callback(self._closed)

    def _closed(self, closing: Future[CallResult]) -> None:
        if (error := closing.result().error) is not None:
            self._errors.log_once("close", error)
            if self._errors.is_bug(error):
                self._errors.close_bug = error
        self._errors.closing.discard(closing)


async def _outcome_of(function: Callable[[], Any]) -> CallResult:
    try:
        result = function()
        return CallResult(await result if asyncio.iscoroutine(result) else result)
    except Exception as error:
        return CallResult(error=error)


def session_class(client: type[Any]) -> type[ClientSession]:
    """Creates a session class with the client's operations, from which workloads can tell what it supports."""

    def forward(name: str) -> Callable[..., Any]:
        accepted = operations.accepted_keywords(client, name) if hasattr(client, name) else set()

        async def operation(self: ClientSession, *arguments: Any, **keywords: Any) -> Response:
            given = {"min_index": 0, "name": None, **keywords}
            result = await self.call(name, *arguments, **{key: given[key] for key in accepted})
            return operations.to_response(client, name, result)

        return operation

    methods = {name: forward(name) for name in [*operations.implemented(client), *operations.OPTIONAL]}
    methods |= derived_operations(methods)
    if "transact" in methods:
        methods.setdefault("read_together", _read_in_transaction)
    return type(f"{client.__name__}Session", (ClientSession,), methods)


async def _read_in_transaction(session: Transactions, keys: Sequence[str], **_: Any) -> Response:
    response = await session.transact([["r", key, None] for key in keys])
    return msgspec.structs.replace(response, value=[value for _, _, value in response.value])
