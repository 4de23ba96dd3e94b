"""A fake server whose writes survive a kill, and a power loss only if it syncs them. Pass this file as `--system`.

Its `quirk` is a way in which it cannot use a faulty disk, or a missing sync."""

from dataclasses import replace

from raftstorm.client import Definite, parameter
from raftstorm.harness.backends.local import faulty_disk
from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.errors import DiskUnusable
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.shell.disk_faults import ShellPower
from raftstorm.harness.shell.process_faults import ShellProcesses
from tests import virtual_time

LATE_WRITE = 200


class Store(virtual_time.FakeClient):
    quirk = parameter("none")

    def read(self, key):
        machine = self.machine()
        return machine.cache.get(key, machine.disk.get(key))

    def write(self, key, value):
        machine = self.machine()
        machine.writes += 1
        if machine.is_faulty:
            self._misbehave(machine)
        files = machine.cache if self.quirk == "never-syncs" else machine.disk
        files[key] = value

    def _misbehave(self, machine):
        is_late = machine.writes >= LATE_WRITE
        if self.quirk == "writes-fail":
            raise Definite("internal error")
        if self.quirk == "first-write-crashes":
            machine.exit(135, "bus error")
            raise ConnectionError
        if self.quirk.startswith("late-xattr") and is_late:
            machine.refused.append("setxattr")
        if self.quirk == "late-xattr-fails" and is_late:
            raise Definite("setxattr: operation not supported")
        if self.quirk == "late-xattr-crashes" and is_late:
            machine.exit(1, "setxattr: Operation not supported")
            raise ConnectionError
        if self.quirk == "late-xattr-and-a-bug" and machine.writes == LATE_WRITE:
            machine.exit(1, "index out of range")
            raise ConnectionError


class System(virtual_time.FakeSystem):
    async def boot(self, machine):
        if self.client.quirk == "never-starts" or (self.client.quirk == "does-not-start" and machine.is_faulty):
            machine.exit(1, "cannot lock the data directory")
        machine.has_files = self.client.quirk != "data-elsewhere"


class Power(ShellPower):
    async def _is_disk_used(self, node):
        return node.control.has_files

    async def _request_cut(self, node, command):
        lost, node.control.cache = node.control.cache, {}
        return {"lost_bytes": len(lost), "names": [], "at_work": True}


def use_faulty_disks(monkeypatch, *, unavailable=None, can_mount=True):
    """Gives the fake machines power faults, unless they are `unavailable` for a reason."""
    create_fake = LocalBackend.create

    async def create(backend, spec):
        if spec.faulty_disks and not can_mount:
            raise DiskUnusable("Could not mount the faulty disk of n1: Operation not permitted.")
        cluster = await create_fake(backend, spec)
        for node in cluster.nodes:
            vars(node.control).update(is_faulty=spec.faulty_disks, cache={}, writes=0)
        return cluster

    def capabilities(cluster, world, system):
        kills = Capabilities(processes=ShellProcesses(world, cluster.nodes, system))
        return (
            replace(kills, power=Power(world, cluster.nodes, system)) if cluster.nodes[0].control.is_faulty else kills
        )

    monkeypatch.setattr(virtual_time._FakeCluster, "capabilities", capabilities)
    monkeypatch.setattr(LocalBackend, "create", create)
    monkeypatch.setattr(LocalBackend, "capabilities", ("processes", "power"))
    monkeypatch.setattr(LocalBackend, "unavailable", lambda *_: {"power": unavailable} if unavailable else {})
    monkeypatch.setattr(faulty_disk, "unavailable_reason", lambda: unavailable)


SYSTEM = System(Store)
