"""A system under test that is defined by a user's client class."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from copy import copy
from typing import Any, Final, Self

from raftstorm.checkers.limits import Limit
from raftstorm.harness.errors import BadInput, PluginError
from raftstorm.harness.plugins.declarations import (
    Parameter,
    apply_parameters,
    contributed_by,
    declared_parameters,
    setting_text,
)
from raftstorm.harness.plugins.forms import FormChooser, select_forms
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.session import supported_workloads
from raftstorm.harness.plugins.system import Definite, Indefinite, NotLeader, Response, Status, Traits, traits
from raftstorm.harness.shell.server import is_still_running
from raftstorm.harness.systems.base_system import BaseSystem
from raftstorm.harness.systems.custom import operations
from raftstorm.harness.systems.custom.membership import VARIANTS, ClientMembership, changes_members
from raftstorm.harness.systems.custom.operations import describe_method
from raftstorm.harness.systems.custom.program_supervisor import ProgramSupervisor
from raftstorm.harness.systems.custom.repeated_errors import RepeatedErrors
from raftstorm.harness.systems.custom.session import ClientErrors, ClientSession, Denied, session_class
from raftstorm.harness.systems.custom.status import PROBE_TIMEOUT_S, StatusPoller
from raftstorm.harness.systems.request_guard import NO_HELLO
from raftstorm.harness.world import World
from raftstorm.results.storage.masking import mask

CLOSE_TIMEOUT_S: Final = 1.0
PID_POLL_INTERVAL_S: Final = 0.5

RETRY_INTERVAL_S: Final = 0.25
DENIAL_S: Final = 10.0
"""A server that is being set up may deny a correct login for this long."""
BROKER_OPERATIONS: Final = ("abandon", "poll", "commit_offset")


class ClientSystem(BaseSystem):
    """Wraps a `Client` class. To run without a compose file, subclass this and implement `install` and `start`."""

    startup_timeout_s = 60.0

    def __init__(self, client: type[Any], settings: Sequence[str] = ()) -> None:
        self._declared = client
        client, self.settings = apply_parameters(self._declared, settings)
        self.client = client
        operations.validate(client)
        self._contributions = contributed_by(client)
        self.name = getattr(self, "name", client.__name__.lower())
        for name in ("name", "read_modes", "unsupported", *Traits.__annotations__):  # not those of `ClientTraits`
            value, default = getattr(client, name, None), getattr(Traits, name, None)
            # The defaults that a client inherits must not replace the attributes of a subclass of this one.
            is_set = (value or value == 0) and not (value == default and hasattr(self, name))
            if is_set or isinstance(getattr(self._declared, name, None), Parameter):
                setattr(self, name, value)
        self.server_environment: Mapping[str, str] = {
            **getattr(client, "server_environment", {}),
            **{each.env: setting_text(getattr(client, name)) for name, each in self.parameters().items() if each.env},
        }
        self._program: ProgramSupervisor | None = None
        if hasattr(client, "_supervisor"):
            self._program = client._supervisor(self.server_environment, self.startup_timeout_s)
            self.client_service = client.service
            inherited = {"_program": self._program, "_declared": self._declared, "__module__": client.__module__}
            client = self.client = type(client.__name__, (client,), inherited)
        self.client_only = type(self).start is ClientSystem.start
        self.omitted_operations = [name for name in operations.OPTIONAL if not hasattr(client, name)]
        self.omitted_operations += getattr(client, "omitted_operations", ())
        self.renews_leases = "renew_for" in operations.implemented(client)
        if changes_members(client, compose=self.client_only):
            self.membership, self.fault_variants = self._membership, {"membership": VARIANTS}
        if hasattr(client, "group_of"):
            self.group_of = self._group_of
        if hasattr(client, "log_entries") and traits(self).implements_raft:
            self.log_entries = self._log_entries
        if callable(getattr(client, "transfer_leadership", None)):  # a fault of that name is not callable on its class
            self.transfer_leadership = self._transfer_leadership
        self.session_class = session_class(client)
        self.broker_operations = [name for name in BROKER_OPERATIONS if hasattr(self.session_class, name)]
        if "abandon" in self.broker_operations:
            self.at_least_once = True
        self.has_cold_data = {"load_cold_data", "count_cold_data"}.issubset(dir(client))
        self.deletes_keys = operations.deletes_keys(client)
        if self.deletes_keys:
            self.session_class = type(self.session_class.__name__, (self.session_class,), {"delete": _delete})
        if not getattr(self, "workloads", ()):  # `with_parameters` runs this again, when they are filled in
            self.derives_workloads = True
            self.workloads = self._derived_workloads()
        self._plain_forms = {family: names[:1] for family, names in select_forms(self).items()}
        self._errors = ClientErrors(client, forms=FormChooser(self._plain_forms))
        self._world: World | None = None
        self._pollers: dict[str, StatusPoller] = {}

    def _derived_workloads(self) -> Sequence[str]:
        own = [plugin.name for kind, plugin in self._contributions if kind == "workload"]
        return [*supported_workloads(self, every_type=True), *own]

    def parameters(self) -> Mapping[str, Parameter]:
        return declared_parameters(self._declared)

    def with_parameters(self, settings: Sequence[str]) -> Self:
        """Returns a system whose client has these NAME=VALUE settings. Raises BadInput."""
        if apply_parameters(self._declared, settings)[1] == self.settings:
            return self
        system = copy(self)
        ClientSystem.__init__(system, self._declared, settings)  # a subclass's may take other arguments
        return system

    def contributions(self) -> Sequence[tuple[str, Any]]:
        return self._contributions

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        """Copies configuration files to the nodes. By default there are none."""

    async def start(self, node: Node) -> int:
        raise BadInput(f"The system {self.name} defines only a client: add --compose FILE to provide its servers.")

    def use_nodes(self, nodes: Sequence[Node]) -> None:
        self._errors.nodes = {node.name: node for node in nodes}

    def use_forms(self, world: World, chooser: FormChooser) -> None:
        """Lets hooks and faults find each key in the form that this run has chosen for it."""
        self._enter(world)
        self._errors.forms = chooser

    async def version(self, world: World, node: Node, *, timeout_s: float) -> str | None:
        if callable(getattr(self.client, "server_version", None)):
            with suppress(Exception), closing(self.connect(world, node, timeout_s=timeout_s, session="")) as client:
                return str(await client.call("server_version") or "")[:100] or None
        return None

    async def before_final_reads(self, nodes: Sequence[Node]) -> None:
        await asyncio.gather(
            *(run_hook(self._errors, "before_final_reads", [node], self.startup_timeout_s) for node in nodes)
        )

    async def start_program(self, node: Node) -> None:
        if self._program is not None:
            await self._program.start(node)

    async def stop_program(self) -> None:
        if self._program is not None:
            await self._program.stop()

    def take_program_problems(self) -> list[str]:
        return [] if self._program is None else self._program.problems.take()

    async def setup_cluster(self, nodes: Sequence[Node]) -> None:
        await self.start_program(nodes[0])
        await run_hook(self._errors, "setup_cluster", nodes, self.startup_timeout_s)

    async def after_start(self, node: Node, pid: int) -> None:
        hook = asyncio.create_task(run_hook(self._errors, "after_start", [node], self.startup_timeout_s))
        try:
            while not (await asyncio.wait([hook], timeout=PID_POLL_INTERVAL_S))[0]:
                if not await is_still_running(self, node, pid):
                    return
            hook.result()
        finally:
            hook.cancel()

    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> ClientSession:
        self._enter(world)
        return self.session_class(self._errors, node, timeout_s=timeout_s, session=session)

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        return await self._poller(world, node).poll(timeout_s)

    def denies_login(self, world: World, node: Node) -> bool:
        return self._poller(world, node).is_denied

    async def why_not_joined(self, world: World, node: Node, nodes: Sequence[Node]) -> str | None:
        if not hasattr(self.client, "why_not_joined"):
            return None
        self.use_nodes(nodes)  # those of the first hooks did not yet say which of them serve no clients
        with closing(self.connect(world, node, timeout_s=PROBE_TIMEOUT_S, session="joined")) as client:
            try:
                reason: str | None = await client.call("why_not_joined")
            except (Definite, Indefinite) as error:
                if isinstance(cause := error.__cause__ or error, BadInput):
                    raise BadInput(mask(str(cause), foreign=True)) from None
                reason = None if isinstance(cause, Denied) else str(error)  # only a proxy may have access
        return reason and mask(reason, foreign=True)

    async def settings_limits(self, world: World, node: Node) -> list[Limit] | None:
        """Returns what the client's `settings_warnings` says, or None if it fails. `doctor` reports its errors."""
        if hasattr(self.client, "settings_warnings"):
            session = self.connect(world, node, timeout_s=PROBE_TIMEOUT_S, session="settings")
            with suppress(Definite, Indefinite), closing(session):
                found = await session.call("settings_warnings")
                return [each if isinstance(each, Limit) else Limit(str(each)) for each in found]
        return None

    def repeated_error(self, node: Node) -> str | None:
        return self._errors.repeated.describe(node)

    async def _group_of(self, world: World, node: Node, key: str, *, timeout_s: float) -> str | None:
        return await self._poller(world, node).locate(key, timeout_s)

    async def _log_entries(
        self, world: World, node: Node, first: int, last: int, *, group: str, timeout_s: float
    ) -> Any:
        return await self._poller(world, node).ask("log_entries", timeout_s, first, last, *filter(None, [group]))

    async def _transfer_leadership(self, world: World, node: Node, to: str, *, timeout_s: float) -> None:
        with closing(self.connect(world, node, timeout_s=timeout_s, session="transfer")) as client:
            await client.call("transfer_leadership", to)

    def _poller(self, world: World, node: Node) -> StatusPoller:
        self._enter(world)
        if node.name not in self._pollers:
            session = self.connect(world, node, timeout_s=PROBE_TIMEOUT_S, session="status")
            self._pollers[node.name] = StatusPoller(world, node, session, self._errors)
        return self._pollers[node.name]

    async def wait_closed(self) -> None:
        """Gives clients a moment to close, and raises any programming error in their `close`."""
        if pending := [asyncio.wrap_future(future) for future in self._errors.closing.copy()]:
            await asyncio.wait(pending, timeout=CLOSE_TIMEOUT_S)
        if self._errors.close_bug is not None:
            raise self._errors.close_bug
        if self._program is not None and (contradiction := self._program.problems.contradiction):
            raise PluginError(f"The recorded outcomes cannot be trusted, because {contradiction}.")

    def blocked_calls(self) -> dict[str, int]:
        """Counts by node the calls that are still waiting on their connections, well after they timed out."""
        calls = [since for job, since in self._errors.blocked.items() if job.is_running]
        return dict(Counter(node for node, since_s in calls if time.monotonic() - since_s > CLOSE_TIMEOUT_S))

    def _membership(self, world: World, nodes: Sequence[Node]) -> ClientMembership:
        self._enter(world)
        return ClientMembership(world, nodes, self, self._errors)

    def _enter(self, world: World) -> None:
        """Resets the state of the previous run, since one system object serves a whole series of runs."""
        if world is not self._world:
            self._world, self._pollers = world, {}
            self._errors = ClientErrors(
                self._errors.client, nodes=self._errors.nodes, forms=FormChooser(self._plain_forms)
            )


async def _delete(session: ClientSession, key: str) -> Response:
    await session.call("delete", key)
    return Response()


# Calls the hooks of a user's client, and repeats them until they succeed.
#
# A hook runs while its server starts, so early failures are normal. It may also be what makes the server listen, so it
# runs even if `connect` has failed.


async def run_hook(errors: ClientErrors, hook: str, nodes: Sequence[Node], timeout_s: float) -> None:
    """Runs a hook, if the client has it, on the first node that does not reject it as a follower.

    Raises PluginError at once for a programming error, and otherwise after `timeout_s`."""
    if not hasattr(errors.client, hook):
        return
    index, problem = 0, f"{describe_method(getattr(errors.client, hook))} did not return"
    denied_at_s, errors.repeated = None, RepeatedErrors()
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while True:
                node = nodes[index % len(nodes)]
                try:
                    with closing(ClientSession(errors, node, timeout_s=PROBE_TIMEOUT_S, session=hook)) as session:
                        await session.call_hook(hook, timeout_s)
                    return
                except (Definite, Indefinite) as error:
                    if isinstance(error.__cause__, BadInput):
                        raise BadInput(mask(str(error.__cause__), foreign=True)) from None
                    if isinstance(cause := error.__cause__ or error, Denied) and hook == "setup_cluster":
                        denied_at_s = denied_at_s or time.monotonic()
                        if time.monotonic() - denied_at_s >= DENIAL_S:
                            advice = getattr(errors.client, "login_advice", "check the login")
                            text = f"{node.name}:{node.layout.client_port} denied access ({cause}): {advice}."
                            raise BadInput(mask(text, foreign=True)) from None
                    elif hook == "setup_cluster" and (repeated := errors.repeated.describe(node)):
                        raise BadInput(f"The set-up cannot succeed: {repeated}.") from None
                    problem = (
                        "connect() timed out" if str(error) == NO_HELLO else errors.describe(error.__cause__ or error)
                    )
                    index += isinstance(error, NotLeader)
                except Exception as error:
                    raise PluginError(f"The hook {hook}() failed on {node.name}: {errors.describe(error)}.") from error
                await asyncio.sleep(RETRY_INTERVAL_S)
    raise PluginError(
        f"The hook {hook}() did not succeed on {node.name} within {timeout_s:g} s: {problem}. "
        f"The client used port {node.layout.client_port}. If the servers are only slow, raise startup_timeout_s."
    )
