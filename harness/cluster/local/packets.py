"""Delay, jitter, bandwidth and clog faults on the relay. A byte stream cannot lose, duplicate or reorder packets.

A fault is verified by timing test data from the source node. Healing is verified the same way, except on links that
another fault still affects.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, Final

from raftstorm.harness.cluster.local.probe import measure
from raftstorm.harness.cluster.local.relay.commands import Calm, Look, PathState, Slow
from raftstorm.harness.cluster.local.relay_client import RelayClient
from raftstorm.harness.node import Node
from raftstorm.harness.node.capabilities import Evidence, Link
from raftstorm.harness.on_nodes.impairment import FREE, Impairment, combine
from raftstorm.harness.shell.execution import FaultError, by_name, evidence
from raftstorm.harness.shell.network import by_link
from raftstorm.harness.world import World
from raftstorm.harness.world.gather import gather

CANNOT: Final = ("loss", "duplicate", "corrupt", "slow")
SILENT_S: Final = 0.3
"""How long a clogged link must stay silent."""
QUICK_S: Final = 0.25
"""The maximum round trip on a healthy link, allowing for a busy machine."""
SHOW_S: Final = 3.0
"""The response timeout, on top of the injected delay."""
NARROW_S: Final = 0.2
"""How long the test data should occupy a bandwidth-limited link."""
PROOFS: Final = 3


class LocalPackets:
    def __init__(
        self, world: World, nodes: Sequence[Node], relay: RelayClient, measuring_addresses: Mapping[str, str]
    ) -> None:
        self._world = world
        self._nodes = by_name(nodes)
        self._relay = relay
        self._addresses = measuring_addresses

    async def impair(self, fault: str, links: Collection[Link], impairment: Impairment) -> Evidence:
        unsupported = [name for name in CANNOT if getattr(impairment, name)]
        if unsupported:
            return evidence({}, [f"local links carry streams of bytes: they have no {' and '.join(unsupported)}"])
        await self._relay.tell(Slow(fault, sorted(links), impairment))
        return await self._verify(links)

    async def verify_active(self, fault: str) -> Evidence:
        states = [state for state in await self._states() if fault in state.hindrances]
        return evidence({}, [] if states else [f"the relay no longer applies {fault}"])

    async def heal(self, fault: str) -> Evidence:
        links = [link_of(state) for state in await self._states() if fault in state.hindrances]
        await self._relay.tell(Calm(fault))
        return await self._verify(links)

    async def verify_healed(self) -> Evidence:
        left = {fault for state in await self._states() for fault in state.hindrances}
        return evidence({}, [f"the relay still impairs links because of {fault}" for fault in sorted(left)])

    async def _states(self) -> list[PathState]:
        return await self._relay.tell(Look())

    async def _verify(self, links: Iterable[Link]) -> Evidence:
        """Verify that each link shows exactly the impairments of its active faults."""
        try:
            shown = await self._verify_once(links)
            for _ in range(PROOFS - 1):
                if shown.effective:
                    break
                shown = await self._verify_once(links)
        except FaultError as error:
            return evidence({}, [str(error)])
        return shown

    async def _verify_once(self, links: Iterable[Link]) -> Evidence:
        states = {link_of(state): state for state in await self._states()}
        wanted = {link: combine(states[link].hindrances.values()) for link in sorted(links)}
        back = {link: states[Link(link.target, link.source)] for link in wanted}
        apart = {link for link in wanted if states[link].cuts or back[link].cuts}
        seen = await self._round_trips({link: impairment for link, impairment in wanted.items() if link not in apart})
        shown: dict[Link, Any] = {link: "cut" if link in apart else seen[link] for link in wanted}
        errors = [_mismatch(link, wanted[link], seen[link], bool(back[link].hindrances)) for link in seen]
        return evidence({"seconds": by_link(shown)}, [error for error in errors if error])

    async def _round_trips(self, wanted: Mapping[Link, Impairment]) -> dict[Link, float | None]:
        """Return each link's round-trip time, or None if there was no response."""
        by_source: dict[str, dict[str, tuple[Node, int]]] = {}
        for link, impairment in wanted.items():
            size = 1 + int(impairment.bytes_per_s * NARROW_S)
            by_source.setdefault(link.source, {})[link.target] = (self._nodes[link.target], size)
        timeout_s = max((_timeout_s(impairment) for impairment in wanted.values()), default=0.0)
        measuring = {
            name: measure(self._nodes[name], self._addresses[name], targets, timeout_s=timeout_s)
            for name, targets in by_source.items()
        }
        seen = await gather(self._world, measuring, name="measure")
        return {link: seen[link.source][link.target] for link in wanted}


def _mismatch(link: Link, wanted: Impairment, seconds: float | None, reverse_impaired: bool) -> str:
    """Describe how a measurement contradicts the expected impairment, or return an empty string."""
    traffic = f"traffic from {link.source} to {link.target}"
    if wanted.clogged:
        return "" if seconds is None else f"{traffic} arrives after {seconds:.3f} s"
    if wanted == FREE:
        slow = (seconds is None or seconds > QUICK_S) and not reverse_impaired
        return f"{traffic} is still delayed: {seconds} s" if slow else ""
    if seconds is None:
        return "" if reverse_impaired else f"{traffic} does not arrive"
    return f"{traffic} is not delayed: {seconds:.3f} s" if seconds < _min_delay_s(wanted) else ""


def _min_delay_s(wanted: Impairment) -> float:
    return max(0.0, wanted.delay_s - wanted.jitter_s) + (NARROW_S if wanted.bytes_per_s else 0.0)


def _timeout_s(wanted: Impairment) -> float:
    return SILENT_S if wanted.clogged else SHOW_S + wanted.delay_s + wanted.jitter_s


def link_of(state: PathState) -> Link:
    return Link(state.source, state.target)
