"""The base class of user-written clients."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, Final

from raftstorm.harness.plugins.forms import Call
from raftstorm.harness.plugins.node import CommandResult, Node
from raftstorm.harness.shell.server import run_beside_server
from raftstorm.harness.systems.custom.session import shortened
from raftstorm.harness.systems.custom.system import ClientSystem
from raftstorm.results.storage.masking import mask

MAX_REQUEST_CHARACTERS: Final = 2000


class CommandFailed(Exception):
    """A command of `Client.run_command` had a non-zero exit code."""

    def __init__(self, node: str, result: CommandResult) -> None:
        self.exit_code, self.stdout, self.stderr = result
        printed = mask(result.stderr.strip() or result.stdout.strip(), foreign=True)
        output = " / ".join(printed.splitlines()[-3:])[-300:]
        super().__init__(f"the command exited with code {self.exit_code} on {node}: {output or 'it printed nothing'}")


class Client:
    """A connection to one node of your system. Subclass it and add the operations that the system supports.

    Methods may be blocking or `async`. Each instance has its own thread and handles one call at a time. After a timeout
    or an indeterminate error, the harness closes the instance and creates a new one. Retry a write
    only if the server deduplicates it.

    The common operations are `read(key)`, `write(key, value)` and `cas(key, expected, new)`; `raftstorm docs
    client` lists all of them. An optional `status()` returns the node's role, such as "leader". The
    optional hooks `setup_cluster()` and `after_start()` run once per cluster, and after every start of a node.
    `before_final_reads()` runs on every node after healing, for example to start a repair.
    """

    client_ports: Sequence[int] = ()
    """The container ports that clients use. The first becomes `port`. The default comes from the compose file."""
    definite_errors: tuple[type[BaseException], ...] = ()
    """Exceptions that guarantee that the operation had no effect. All other exceptions are indeterminate."""
    not_leader_errors: tuple[type[BaseException], ...] = ()
    """Exceptions with which a node that is not the leader rejects an operation. They must be definite too."""
    read_modes: Sequence[str] = ("linearizable",)
    """The guarantees that reads offer. With more than one, read methods need a `mode` parameter."""
    convergence_timeout_s: float = 30.0
    """How long accepted work may pause, and nodes may take to agree, if `read_modes` has no linearizable mode."""
    recovery_timeout_s: float | None = None
    """How long the cluster may take to work again after a fault, restarts included. A run waits out each outage."""
    failover_timeout_s: float | None = None
    """If it is set, writes must resume within this time while any one node of a replicated role is away.
    With `implements_raft`, they must also do so in a scenario's partial partition."""
    implements_raft: bool = False
    """True if the nodes keep Raft's invariants. They are checked on `status()` and `log_entries(first, last)`."""
    not_promised: Sequence[str] = ()
    """The promises that the system does not make, such as "replication@n3". See `raftstorm docs running`."""
    excluded_forms: Sequence[str] = ()
    """The names of the `Forms` that runs leave out, unless `--forms` names them. They may contain `*`."""
    cold_data_forms: Sequence[str] = ()
    """The forms that a search always uses beside cold data, and as -NAME those that scan all of it."""
    max_value_bytes: int = 0
    """If it is set, `write` may also get ASCII strings of up to this size, which `read` must return unchanged."""
    isolation: str | None = None
    """The isolation level that transactions promise, such as "read-committed". The default is strict-serializable."""
    system_version: str | None = None
    """The version of the servers, if their commit, images and executable do not show it."""
    failure_log_patterns: Sequence[str] = ()
    """Regular expressions for lines of a server's log that are anomalies."""
    ignored_log_patterns: Sequence[str] = ()
    """Regular expressions for lines of a server's log that are known to be harmless."""
    log_events: Mapping[str, str] = {}
    """Regular expressions, by name, for lines of a server's log at which a search should interrupt the server."""
    leader_commands: Mapping[str, str | Sequence[str]] = {}
    """For each role without clients that has a leader, a command that succeeds only on that node."""
    idempotent: bool = False
    """True if `set_add` sends its element as an idempotency key. The harness then repeats some additions."""
    expected_exit_codes: Sequence[int] = ()
    """The codes with which a server exits by design, for example to fence itself. Any other exit is an anomaly."""
    rejoins_empty: bool = False
    """True if a removed node can only return as a new member. Its `data_directory` is emptied before `add_member`."""
    join_environment: Mapping[str, str] = {}
    """The variables that a server needs in order to rejoin empty, instead of forming a new cluster."""

    # These have their defaults in `Traits` or in the system that wraps a client, and are declared only for editors.
    durable: bool
    """False if servers may keep nothing on disk. Faults that stop them, and the final restart, are then opt-in."""
    data_directory: str
    """Where the servers store their data, if the volumes in the compose file do not make that clear."""
    startup_timeout_s: float
    """How long a server may take to start, and by default to recover. The default is 60."""
    stop_signal: str
    """The signal that shuts a server down gracefully."""
    stop_grace_period_s: float
    """How long a server may take to exit after that signal, before it is killed."""
    strict_logs: bool
    """True if servers never log an error that they have handled, so that every suspicious line is an anomaly."""
    at_least_once: bool
    """True if a queue may deliver a message more than once."""
    workloads: Sequence[str]
    """The workloads that run by default."""

    node: Node
    """The node that this client talks to; `node.name` is its service name."""
    host: str
    port: int
    """`host` and `port` lead from the harness to the node's first client port."""
    timeout: float
    """The harness abandons a call after this many seconds. Pass it to your library too."""
    _nodes: Mapping[str, Node] = {}
    _harness_loop: asyncio.AbstractEventLoop
    _current_call: Call
    _resolved: frozenset[tuple[str, int]] = frozenset()
    """The addresses that `resolve` has returned."""

    @cached_property  # unlike a property, it lets a subclass assign its own attribute of this name
    def nodes(self) -> Mapping[str, Node]:
        """All nodes of the cluster, by name."""
        return self._nodes

    def connect(self) -> Any:
        """Opens the connection. If this raises or times out, the operation counts as not sent."""

    def close(self) -> Any:
        """Releases the connection. This is also called after `connect` failed, and to interrupt a stuck call of a
        library without native code."""

    def endpoint(self, port: int) -> tuple[str, int]:
        """Returns the host and port that lead to another of this node's `client_ports`."""
        return self.node.client_endpoint(port)

    def resolve(self, host: str, port: int | str) -> tuple[str, int]:
        """Translates an address that the cluster advertises into one that the harness can reach."""
        address = self.node.resolve(host, int(port))
        self._resolved |= {address}
        return address

    def record_request(self, text: str) -> Callable[[object], None]:
        """Adds a command or statement to the current operation's entry in the history. Call it just before sending.

        It returns a function to which you may pass the response."""
        now = self._current_call.chooser.now
        request = self._current_call.add_request(shortened(mask(str(text), foreign=True), MAX_REQUEST_CHARACTERS))

        def record_response(response: object) -> None:
            request.response_time, request.response = now(), shortened(mask(str(response), foreign=True))
            request.failed = isinstance(response, BaseException)

        return record_response

    def each_step(self, steps: Iterable[Any]) -> Iterator[Any]:
        """Yields a transaction's steps, and notes to which of them each request and each form belongs."""
        call = self._current_call
        for step in steps:
            call.part += 1
            yield step
        call.part += 1

    def run_command(self, command: str | Sequence[str], *, node: Node | str | None = None) -> Any:
        """Runs a command in the service's own container and returns its stdout. In an `async` method, await it.

        A string is run by `sh`; pass a list if the image has no shell. Without a compose file, the command runs on the
        node. `node` is one of `nodes` or its name, and defaults to this client's. Raises CommandFailed if the exit code
        is not zero. The variable `PID` has the server's pid, which is never 1."""
        if isinstance(node, str) and node not in self._nodes:
            raise ValueError(f"there is no node {node!r}: choose from {', '.join(self._nodes)}")
        target = self._nodes[node] if isinstance(node, str) else node or self.node
        timeout_s = self.timeout

        async def run() -> str:
            result = await run_beside_server(target, command, timeout_s=timeout_s)
            if result.exit_code != 0:
                raise CommandFailed(target.name, result)
            return result.stdout

        future = asyncio.run_coroutine_threadsafe(run(), self._harness_loop)
        return asyncio.wrap_future(future) if _in_coroutine() else future.result()

    @classmethod
    def as_system(cls) -> ClientSystem:
        """Wraps this class in a system whose servers come from a compose file."""
        return ClientSystem(cls)


def _in_coroutine() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
