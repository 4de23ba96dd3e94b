"""The SSH backend's plug-in. paramiko is slow to import, so describing the backend does not use it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any

from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.plugins.backend import DISK_CAPABILITIES, Backend, Cleanup, Cluster, ClusterSpec, Limitation
from raftstorm.harness.plugins.node.layout import PEER_PORT
from raftstorm.harness.plugins.system import ListsPrerequisites, System, traits


class SshBackend(Backend):
    name = "ssh"
    capabilities = (
        *("network", "processes", "clocks", "packets", "resets", "power", "disks"),
        *("membership", "replacements", "shell", "shutdowns", "upgrades"),
    )
    accepts = ("inventory", "tcpdump")

    def __init__(self, options: Mapping[str, Any], system: System) -> None:
        from raftstorm.harness.backends.ssh.inventory import read_inventory

        super().__init__(options, system)
        if options["inventory"] is None:
            raise BadInput(
                "--cluster ssh needs a list of hosts: add --inventory hosts.toml (see `raftstorm docs backends`)."
            )
        inventory = read_inventory(options["inventory"], _service_ports(system))
        if options["nodes"] is None:
            self.size = len(inventory.hosts)
        elif self.size > len(inventory.hosts):
            raise BadInput(
                f"{self.size} nodes need one host each, but the inventory {inventory.path} has only "
                f"{len(inventory.hosts)}."
            )
        self.inventory = inventory.first(self.size)
        if options["tcpdump"] and (reason := self.inventory.missing_root_reason):
            raise BadInput(f"--cluster ssh cannot do --tcpdump, which requires root: {reason}.")

    def node_names(self) -> Sequence[str]:
        return self.inventory.names

    def limitations(self) -> Mapping[str, Limitation]:
        reasons = dict(self._missing_on_hosts)
        if traits(self.system).host_service:
            reasons["clocks"] = "a service uses its host's clock, which raftstorm never changes"
        return {name: Limitation("--cluster ssh", reason, here=True) for name, reason in reasons.items()}

    @cached_property
    def _missing_on_hosts(self) -> Mapping[str, str]:
        from raftstorm.harness.backends.ssh.preflight import missing_capabilities

        if reason := self.inventory.missing_root_reason:
            filters = dict.fromkeys(("network", "packets", "resets"), f"packet filters require root, and {reason}")
            return filters | dict.fromkeys(DISK_CAPABILITIES, f"mounting a disk requires root, and {reason}")
        try:
            return missing_capabilities(self.inventory.hosts)
        except CannotRun:  # starting the cluster reports it
            return {}

    async def create(self, spec: ClusterSpec) -> Cluster:
        from raftstorm.harness.backends.clock_setup import choose_method, clock_setup
        from raftstorm.harness.backends.ssh.cluster import HostsCluster
        from raftstorm.harness.backends.ssh.preflight import package_tests

        # A system's own tests also accept a server that was installed in another way.
        packages = {} if isinstance(self.system, ListsPrerequisites) else package_tests(spec.packages)
        return HostsCluster(
            spec.name,
            self.inventory,
            needs=set(spec.faults.values()),
            prerequisites={**packages, **spec.prerequisites},
            faulty_disks=spec.faulty_disks,
            service=traits(self.system).host_service,
            notify=spec.notify,
            keep=spec.keep,
            clock_rates=spec.clock_rates,
            ports=spec.topology.ports,
            clocks=clock_setup(spec, choose_method(self.system)),
        )

    @classmethod
    def remove_crashed(cls, options: Mapping[str, Any]) -> Cleanup:
        from raftstorm.harness.backends.ssh.cleanup import clean_hosts
        from raftstorm.harness.backends.ssh.inventory import read_inventory

        return clean_hosts(read_inventory(options["inventory"]).first(options["nodes"]), spare_kept=True)

    @classmethod
    def clean(cls, *, force: bool, images: bool, inventory: str | None) -> Cleanup:
        from raftstorm.harness.backends.ssh.cleanup import clean_hosts
        from raftstorm.harness.backends.ssh.inventory import read_inventory

        return Cleanup() if inventory is None else clean_hosts(read_inventory(inventory), force=force)


def _service_ports(system: System) -> dict[str, int]:
    """Returns the inventory's defaults for a service, which listens on its standard ports."""
    declared = traits(system)
    if declared.host_service is None or not declared.client_ports:
        return {}
    client = declared.client_ports[0]
    peer = next(port for port in (*declared.peer_ports[:1], PEER_PORT, PEER_PORT + 1) if port != client)
    return {"client-port": client, "peer-port": peer}
