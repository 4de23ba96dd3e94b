"""Verification of CPU and memory limits."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import pytest

from raftstorm.harness.backends.docker.resource_limits import (
    HEADROOM_BYTES,
    CgroupStats,
    ContainerLimits,
    unsupported_reason,
)
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.on_nodes import cgroup
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.world.virtual import VirtualWorld
from tests.fake_agent import FakeAgent

MACHINE_KIB = 8_000_000
MACHINE_BYTES = MACHINE_KIB * 1024
USED_BYTES = 50_000_000


@dataclass
class Container(FakeAgent):
    """A fake cgroup with a server in it. Its flags simulate failures."""

    world: VirtualWorld
    quota: int = -1
    limit: int = MACHINE_BYTES
    throttled: int = 7
    kills: int = 0
    server: bool = True
    idle: bool = False
    """The quota is never exhausted."""
    unlimited_memory: bool = False
    """Memory never runs out."""
    stuck_limits: bool = False
    """Limits cannot be removed."""
    refusing: bool = False
    allocator_survives: bool = False
    """The allocator survives the OOM kill."""

    async def before_call(self, name):
        await self.world.sleep(0.01)

    def on_exhaust_memory(self, python, hog, pid, limit_bytes):
        if self.limit < MACHINE_BYTES and not self.unlimited_memory:
            self.kills += 1
            self.server = False
        return self.on_read_stats(), self.on_state_of(pid), "12345" * self.allocator_survives

    def on_state_of(self, pid):
        return "S" if self.server else "gone"

    def on_read_stats(self):
        self.throttled += 1 if self.quota > 0 and not self.idle else 0
        quota_us = self.quota if self.quota > 0 else None
        return CgroupStats(quota_us, self.throttled, self.limit, USED_BYTES, self.kills, MACHINE_BYTES)

    async def update(self, node: Node, **limits: int) -> None:
        if self.refusing:
            raise CannotRun("Docker could not limit node n1: no such container.")
        if "cpu_quota" in limits and not (self.stuck_limits and limits["cpu_quota"] == -1):
            self.quota = limits["cpu_quota"]
        if "mem_limit" in limits and not (self.stuck_limits and limits["mem_limit"] == MACHINE_BYTES):
            self.limit = limits["mem_limit"]


class Restarting:
    """A `Processes` that supports only `restart`."""

    def __init__(self, container: Container) -> None:
        self._container = container

    async def restart(self, names: object, *, prove: bool = True) -> Evidence:
        self._container.server = True
        return Evidence(effective=True, details={"n1": {"pid": 200}})


class PidOf:
    def __init__(self, container: Container) -> None:
        self._container = container

    async def pid(self, node: Node) -> int | None:
        return 100 if self._container.server else None


Act = Callable[[ContainerLimits], Awaitable[Evidence]]


def outcome(container: Container, *acts: Act) -> Evidence:
    """Run the actions, of which all but the last must succeed, and return the last one's evidence."""
    world = container.world
    node = Node("n1", "127.0.0.1", 1, "10.0.0.1:7000", container)
    limits = ContainerLimits(world, [node], PidOf(container), Restarting(container), container.update)  # type: ignore[arg-type]

    async def work() -> Evidence:
        for act in acts[:-1]:
            done = await act(limits)
            assert done.effective, done.reason
        return await acts[-1](limits)

    return world.run(work())


def limit_cpu(limits: ContainerLimits) -> Awaitable[Evidence]:
    return limits.limit_cpu(["n1"], 0.05)


def unlimit_cpu(limits: ContainerLimits) -> Awaitable[Evidence]:
    return limits.unlimit_cpu(["n1"])


def limit_memory(limits: ContainerLimits) -> Awaitable[Evidence]:
    return limits.limit_memory(["n1"])


def unlimit_memory(limits: ContainerLimits) -> Awaitable[Evidence]:
    return limits.unlimit_memory(["n1"])


def verify(limits: ContainerLimits) -> Awaitable[Evidence]:
    return limits.verify_healed()


CPU_STAT = "nr_periods 40\nnr_throttled 12"
VERSION_1 = {
    "cpu/cpu.cfs_quota_us": "5000",
    "cpu/cpu.stat": CPU_STAT,
    "memory/memory.limit_in_bytes": "9223372036854771712",
    "memory/memory.usage_in_bytes": "40",
    "memory/memory.oom_control": "oom_kill_disable 0\nunder_oom 0\noom_kill 3",
}
VERSION_2 = {
    "cpu.max": "max 100000",
    "cpu.stat": CPU_STAT,
    "memory.max": "max",
    "memory.current": "40",
    "memory.events": "oom 4\noom_kill 3",
}


@pytest.mark.parametrize(("files", "quota_us"), [(VERSION_1, 5000), (VERSION_2, None)])
def test_both_versions_of_cgroups_are_read(files, quota_us, tmp_path, monkeypatch):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    monkeypatch.setattr(cgroup, "ROOT", tmp_path)
    group = cgroup.read_stats()
    assert (group.quota_us, group.throttled, group.used_bytes, group.oom_kills) == (quota_us, 12, 40, 3)
    assert not group.memory_limited


def test_cpu_limit_is_verified_by_throttling() -> None:
    container = Container(VirtualWorld(0))
    begun = outcome(container, limit_cpu)
    assert begun.effective, begun.reason
    assert begun.details["n1"]["quota_us"] == 5000
    assert begun.details["n1"]["throttled"] > 0
    assert "still limited" in str(outcome(container, verify).reason)
    assert outcome(container, unlimit_cpu, verify).effective


@pytest.mark.parametrize("allocator_survives", [False, True])
def test_memory_limit_is_verified_by_an_oom_kill(allocator_survives: bool) -> None:
    container = Container(VirtualWorld(0), allocator_survives=allocator_survives)
    begun = outcome(container, limit_memory)
    assert begun.details["n1"] == {
        "pid": 100,
        "state": "gone",
        "limit_bytes": USED_BYTES + HEADROOM_BYTES,
        "oom_kills": 1,
    }
    assert "still limited" in str(outcome(container, verify).reason)
    ended = outcome(container, unlimit_memory)
    assert ended.details["n1"] == {"limit_bytes": MACHINE_BYTES, "pid": 200}
    assert outcome(container, verify).effective


@pytest.mark.parametrize(
    ("wrong", "acts", "error"),
    [
        ({"idle": True}, [limit_cpu], "did not exhaust its share of 0.05 of a CPU"),
        ({"refusing": True}, [limit_cpu], "no such container"),
        ({"unlimited_memory": True}, [limit_memory], "process 100 is in state S although memory is exhausted"),
        ({"server": False}, [limit_memory], "no server process is running"),
        ({"stuck_limits": True}, [limit_cpu, unlimit_cpu], "still has only 5000 us of each 100000"),
        ({"stuck_limits": True}, [limit_memory, unlimit_memory], "memory is still limited to"),
    ],
)
def test_unverified_limits_are_ineffective(wrong: dict[str, bool], acts: list[Act], error: str) -> None:
    evidence = outcome(Container(VirtualWorld(0), **wrong), *acts)  # type: ignore[arg-type]
    assert not evidence.effective
    assert error in str(evidence.reason)


@pytest.mark.parametrize(
    ("engine", "can"),
    [
        ({"CpuCfsQuota": True, "MemoryLimit": True, "CgroupVersion": "1"}, True),
        ({"CpuCfsQuota": True, "MemoryLimit": True, "CgroupVersion": "2", "Rootless": True}, True),
        ({"CpuCfsQuota": True, "MemoryLimit": True, "CgroupVersion": "1", "Rootless": True}, False),
        ({"CpuCfsQuota": False, "MemoryLimit": False, "CgroupVersion": "1"}, False),
    ],
)
def test_engines_that_cannot_limit(engine: dict[str, object], can: bool) -> None:
    """Covers Docker and Podman, with and without root."""
    assert (unsupported_reason(engine) == "") is can
