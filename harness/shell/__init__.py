"""Injects and verifies faults on any real backend, through the agent of each node (on_nodes/)."""

from __future__ import annotations

from collections.abc import Sequence

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.plugins.system import ChangesMembers, ReplacesNodes, System, traits
from raftstorm.harness.shell.clock_faults import ShellClocks
from raftstorm.harness.shell.data_location import LocatingPower
from raftstorm.harness.shell.disk_faults import ShellDisks
from raftstorm.harness.shell.link_blocking import PacketFilter
from raftstorm.harness.shell.node_events import ShellNodeEvents
from raftstorm.harness.shell.packet_faults import ShellPackets
from raftstorm.harness.shell.partitions import ShellNetwork
from raftstorm.harness.shell.process_faults import ShellProcesses
from raftstorm.harness.shell.upgrades import ShellUpgrades
from raftstorm.harness.shell.user_defined_faults import ShellCommands
from raftstorm.harness.world import World


def capabilities(world: World, nodes: Sequence[Node], system: System, *, faulty_disks: bool = False) -> Capabilities:
    """Returns the capabilities of nodes with a root shell, plus those that the system itself provides."""
    processes = ShellProcesses(world, nodes, system)
    membership = system.membership(world, nodes) if isinstance(system, ChangesMembers) else None
    disks_in_use: set[str] = set()
    return Capabilities(
        network=ShellNetwork(world, nodes, PacketFilter(allow_replies=traits(system).sends_on_outbound_only)),
        processes=processes,
        shutdowns=processes,
        upgrades=ShellUpgrades(world, nodes, system, processes),
        clocks=ShellClocks(world, nodes, system) if all(node.layout.clock_skew for node in nodes) else None,
        packets=ShellPackets(world, nodes),
        membership=membership,
        replacements=(
            system.replacements(world, nodes, processes, membership)
            if isinstance(system, ReplacesNodes) and membership is not None
            else None
        ),
        power=LocatingPower(world, nodes, system, disks_in_use) if faulty_disks else None,
        disks=ShellDisks(world, nodes, system, disks_in_use) if faulty_disks else None,
        shell=ShellCommands(world, nodes, system),
        triggers=ShellNodeEvents(world, nodes, system, disks_in_use),
    )
