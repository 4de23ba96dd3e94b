"""CPU and memory faults, set through the engine and verified in the container's cgroup.

A CPU limit is verified by the kernel's throttling counter. It also slows the node's sshd.

A memory fault sets the limit just above current usage, makes the server the OOM killer's first choice, and allocates
memory until the server is killed. The server stays down until the fault is healed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Any, Final

from docker import DockerClient

from raftstorm.checkers.cluster.fault_intervals import LAPSED
from raftstorm.checkers.faults.outcomes import Done
from raftstorm.harness.backends.docker.engine import engine_errors
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.on_nodes import cgroup, memory_hog
from raftstorm.harness.on_nodes.archive import script
from raftstorm.harness.on_nodes.cgroup import CgroupStats
from raftstorm.harness.on_nodes.server_processes import GONE
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence, Processes
from raftstorm.harness.plugins.system import System
from raftstorm.harness.shell.execution import Details, FaultError, NodeCapability, call
from raftstorm.harness.shell.process_state import process_state
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

Update = Callable[..., Awaitable[None]]
"""A function that applies docker-py's `update_container` arguments to a node. Raises CannotRun."""

PERIOD_US: Final = 100_000
NO_LIMIT: Final = -1
HEADROOM_BYTES: Final = 8 << 20
"""The margin above current usage, which may grow before the limit applies."""
VERIFY_TIMEOUT_S: Final = 3.0
"""How long the effect of a limit may take to show."""
POLL_INTERVAL_S: Final = 0.05


def check_limits(faults: Mapping[str, str], client: DockerClient) -> None:
    """Raises BadInput if the engine cannot limit containers, and one of `ClusterSpec.faults` needs that."""
    limiting = [kind for kind, needs in faults.items() if needs == "limits"]
    if not limiting:
        return
    with engine_errors("report its configuration"):
        reason = unsupported_reason(client.info())
    if reason:
        others = ",".join(kind for kind in faults if kind not in limiting) or "usual"
        raise BadInput(
            f"This backend cannot inject {' and '.join(limiting)} faults, because {reason}: use --nemesis {others}."
        )


def unsupported_reason(engine: Mapping[str, Any]) -> str:
    """Returns why the engine cannot limit containers, or an empty string.

    Rootless Podman on cgroup v1 claims to support limits, but ignores them.
    """
    ignores_limits = engine.get("Rootless") and engine.get("CgroupVersion") == "1"
    if engine.get("CpuCfsQuota") and engine.get("MemoryLimit") and not ignores_limits:
        return ""
    return "this engine cannot limit containers (rootless engines need cgroup v2)"


class ContainerLimits(NodeCapability):
    def __init__(
        self, world: World, nodes: Sequence[Node], system: System, processes: Processes, update: Update
    ) -> None:
        super().__init__(world, nodes, system)
        self._processes = processes
        self._update = update

    async def limit_cpu(self, names: Collection[str], share: float) -> Evidence:
        return await self._each(names, lambda node: self._limit_cpu(node, share), "limit-cpu")

    async def unlimit_cpu(self, names: Collection[str]) -> Evidence:
        return await self._each(names, self._unlimit_cpu, "unlimit-cpu")

    async def limit_memory(self, names: Collection[str]) -> Evidence:
        return await self._each(names, self._limit_memory, "limit-memory")

    async def unlimit_memory(self, names: Collection[str]) -> Evidence:
        removed = await self._each(names, self._unlimit_memory, "unlimit-memory")
        if not removed.effective:
            return removed
        restarted = await self._processes.restart(names)
        details = {name: {**removed.details[name], **restarted.details[name]} for name in removed.details}
        return Evidence(effective=restarted.effective, details=details, reason=restarted.reason)

    async def verify_healed(self) -> Evidence:
        return await self._each(self._nodes, self._verify, "verify")

    async def _limit_cpu(self, node: Node, share: float) -> Details:
        before = await read_cgroup(node)
        await self._set(node, cpu_period=PERIOD_US, cpu_quota=max(int(share * PERIOD_US), 1000))
        now = await self._wait_for(node, lambda now: now.quota_us is not None and now.throttled > before.throttled)
        if now is None:
            raise FaultError(
                f"{node.name}: it did not exhaust its share of {share:g} of a CPU within {VERIFY_TIMEOUT_S:g} s"
            )
        return {"quota_us": now.quota_us, "throttled": now.throttled - before.throttled}

    async def _unlimit_cpu(self, node: Node) -> Details:
        lapse = {} if (await read_cgroup(node)).quota_us else {LAPSED: f"{node.name} had no CPU limit"}
        await self._set(node, cpu_quota=NO_LIMIT)
        now = await read_cgroup(node)
        if now.quota_us is not None:
            raise FaultError(f"{node.name}: it still has only {now.quota_us} us of each {PERIOD_US}")
        return {"quota_us": None, "throttled": now.throttled, **lapse}

    async def _limit_memory(self, node: Node) -> Details:
        found: dict[str, Any] = await gather(
            self._world, {"pid": self._system.pid(node), "group": read_cgroup(node)}, name="look"
        )
        pid, before = found["pid"], found["group"]
        if pid is None:
            raise FaultError(f"{node.name}: no server process is running", Done.NOTHING)
        limit = before.used_bytes + HEADROOM_BYTES
        await self._set(node, mem_limit=limit, memswap_limit=limit)
        hog = node.layout.python, script(memory_hog)
        now, state, hog_output = await call(node, cgroup.exhaust_memory, *hog, pid, limit)
        deadline_ns = self._world.now() + int(VERIFY_TIMEOUT_S * 1e9)
        while not (killed := now.oom_kills > before.oom_kills and state == GONE) and self._world.now() < deadline_ns:
            await self._world.sleep(POLL_INTERVAL_S)
            now, state = await read_cgroup(node), await process_state(node, pid)
        if not killed:
            raise FaultError(
                f"{node.name}: process {pid} is in state {state} although memory is exhausted ({hog_output})"
            )
        return {"pid": pid, "state": state, "limit_bytes": now.limit_bytes, "oom_kills": now.oom_kills}

    async def _unlimit_memory(self, node: Node) -> Details:
        # Engines cannot remove a limit, so it is raised to the machine's memory. The swap limit must be set too, or the
        # engine updates the two in an order that the kernel rejects.
        machine_bytes = (await read_cgroup(node)).machine_bytes
        await self._set(node, mem_limit=machine_bytes, memswap_limit=2 * machine_bytes)
        now = await read_cgroup(node)
        if now.memory_limited:
            raise FaultError(f"{node.name}: its memory is still limited to {now.limit_bytes} bytes")
        return {"limit_bytes": now.limit_bytes}

    async def _verify(self, node: Node) -> Details:
        now = await read_cgroup(node)
        if now.quota_us is not None or now.memory_limited:
            raise FaultError(
                f"{node.name}: it is still limited ({now.quota_us} us of {PERIOD_US}, {now.limit_bytes} bytes)"
            )
        return {"quota_us": None, "limit_bytes": now.limit_bytes}

    async def _set(self, node: Node, **limits: int) -> None:
        try:
            await self._update(node, **limits)
        except CannotRun as error:
            raise FaultError(f"{node.name}: {error}") from error

    async def _wait_for(self, node: Node, predicate: Callable[[CgroupStats], bool]) -> CgroupStats | None:
        """Polls the cgroup until it satisfies the predicate. Returns None on timeout."""
        deadline_ns = self._world.now() + int(VERIFY_TIMEOUT_S * 1e9)
        while not predicate(now := await read_cgroup(node)):
            if self._world.now() > deadline_ns:
                return None
            await self._world.sleep(POLL_INTERVAL_S)
        return now


async def read_cgroup(node: Node) -> CgroupStats:
    """Reads a node's cgroup. Raises FaultError or ControlError."""
    return await call(node, cgroup.read_stats)
