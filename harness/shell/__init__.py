"""Capabilities through a shell: what can be done to any node with a root shell.

This works for containers and hosts alike: nothing here knows where a node lives. Each capability sends one command to
each node, to all of them at once, and relies on the answers.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftstorm.harness.node import Node
from raftstorm.harness.node.capabilities import Capabilities
from raftstorm.harness.shell.barrier import PacketFilter
from raftstorm.harness.shell.clocks import ShellClocks
from raftstorm.harness.shell.commands import ShellCommands
from raftstorm.harness.shell.disks import ShellDisks, ShellPower
from raftstorm.harness.shell.network import ShellNetwork
from raftstorm.harness.shell.packets import ShellPackets
from raftstorm.harness.shell.processes import ShellProcesses
from raftstorm.harness.system import ChangesMembers, ReplacesNodes, System, traits
from raftstorm.harness.world import World


def capabilities(world: World, nodes: Sequence[Node], system: System, *, frail_disks: bool = False) -> Capabilities:
    """For nodes on which `system` has been installed. Includes what the system itself must do, if it can.
    `frail_disks`: the nodes' disks can lose power and fail."""
    processes = ShellProcesses(world, nodes, system)
    membership = system.membership(world, nodes) if isinstance(system, ChangesMembers) else None
    return Capabilities(
        network=ShellNetwork(world, nodes, PacketFilter(answers_pass=traits(system).sends_as_dialled)),
        processes=processes,
        clocks=ShellClocks(world, nodes, system),
        packets=ShellPackets(world, nodes),
        membership=membership,
        replacements=(
            system.replacements(world, nodes, processes, membership)
            if isinstance(system, ReplacesNodes) and membership is not None
            else None
        ),
        power=ShellPower(world, nodes, system) if frail_disks else None,
        disks=ShellDisks(world, nodes, system) if frail_disks else None,
        shell=ShellCommands(world, nodes, system),
    )
