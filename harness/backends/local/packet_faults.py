"""Delay, jitter, bandwidth and clog faults on the relay. A byte stream cannot lose, duplicate or reorder packets.

A fault is verified by timing test data from the source node. Healing is verified the same way, except on links that
another fault still affects.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from raftstorm.checkers.coverage.fault_coverage import AFFECTED
from raftstorm.harness.backends.local.partitions import measure
from raftstorm.harness.backends.local.relay.control_protocol import GetPaths, Impair, PathState, Reset, Restore
from raftstorm.harness.backends.local.relay_client import RelayClient
from raftstorm.harness.on_nodes.link_impairment import NO_IMPAIRMENT, Impairment, combine
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence, Link
from raftstorm.harness.shell.execution import FaultError, by_name, evidence
from raftstorm.harness.shell.partitions import by_link
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

UNSUPPORTED: Final = ("loss", "duplicate", "corrupt", "slow", "port")
SILENT_S: Final = 0.3
"""How long a clogged link must stay silent."""
MAX_HEALTHY_S: Final = 0.25
"""The maximum round trip on a healthy link, allowing for a busy machine."""
MEASURE_TIMEOUT_S: Final = 3.0
"""The response timeout, on top of the injected delay."""
NARROW_S: Final = 0.2
"""How long the test data should occupy a bandwidth-limited link."""
MAX_VERIFY_ATTEMPTS: Final = 3

RESET_TIMEOUT_S: Final = 3.0
"""How long to wait for a connection to reset, since nodes may still be reconnecting."""
POLL_INTERVAL_S: Final = 0.02


class LocalPackets:
    def __init__(
        self, world: World, nodes: Sequence[Node], relay: RelayClient, measuring_addresses: Mapping[str, str]
    ) -> None:
        self._world = world
        self._nodes = by_name(nodes)
        self._relay = relay
        self._addresses = measuring_addresses

    async def impair(self, fault: str, links: Collection[Link], impairment: Impairment) -> Evidence:
        unsupported = [name for name in UNSUPPORTED if getattr(impairment, name)]
        if unsupported:
            return Evidence.refused(f"local links are byte streams and do not support {' and '.join(unsupported)}")
        await self._relay.execute(Impair(fault, sorted(links), impairment))
        if impairment.connection:  # test data cannot show it, so the evidence is what has been held in the end
            return _with_counts(await self.verify_active(fault), await self._count_affected(fault))
        verified = await self._verify(links)
        return _with_counts(verified, await self._count_affected(fault))

    async def verify_active(self, fault: str) -> Evidence:
        states = [state for state in await self._states() if fault in state.impairments]
        return evidence({}, [] if states else [f"the relay no longer applies {fault}"])

    async def heal(self, fault: str) -> Evidence:
        counts = await self._count_affected(fault)
        await self._relay.execute(Restore(fault))
        return _with_counts(await self._verify(counts), counts)

    async def verify_healed(self) -> Evidence:
        left = {fault for state in await self._states() for fault in state.impairments}
        return evidence({}, [f"the relay still impairs links because of {fault}" for fault in sorted(left)])

    async def _states(self) -> list[PathState]:
        return await self._relay.execute(GetPaths())

    async def _count_affected(self, fault: str) -> dict[Link, int]:
        return {link_of(state): state.affected[fault] for state in await self._states() if fault in state.impairments}

    async def _verify(self, links: Iterable[Link]) -> Evidence:
        """Verifies that each link shows exactly the impairments of its active faults."""
        try:
            result = await self._verify_once(links)
            for _ in range(MAX_VERIFY_ATTEMPTS - 1):
                if result.effective:
                    break
                result = await self._verify_once(links)
        except FaultError as error:
            return evidence({}, [str(error)])
        return result

    async def _verify_once(self, links: Iterable[Link]) -> Evidence:
        states = {link_of(state): state for state in await self._states()}
        expected = {link: combine(states[link].impairments.values()) for link in sorted(links)}
        back = {link: states[Link(link.target, link.source)] for link in expected}
        partitioned = {link for link in expected if states[link].cuts or back[link].cuts}
        measured = await self._round_trips(
            {link: impairment for link, impairment in expected.items() if link not in partitioned}
        )
        result: dict[Link, Any] = {link: "cut" if link in partitioned else measured[link] for link in expected}
        errors = [_mismatch(link, expected[link], measured[link], bool(back[link].impairments)) for link in measured]
        return evidence({"seconds": by_link(result)}, [error for error in errors if error])

    async def _round_trips(self, expected: Mapping[Link, Impairment]) -> dict[Link, float | None]:
        """Returns each link's round-trip time, or None if there was no response."""
        by_source: dict[str, dict[str, tuple[Node, int]]] = {}
        for link, impairment in expected.items():
            size = 1 + int(impairment.bytes_per_s * NARROW_S)
            by_source.setdefault(link.source, {})[link.target] = (self._nodes[link.target], size)
        timeout_s = max((_timeout_s(impairment) for impairment in expected.values()), default=0.0)
        measuring = {
            name: measure(self._nodes[name], self._addresses[name], targets, timeout_s=timeout_s)
            for name, targets in by_source.items()
        }
        measured = await gather(self._world, measuring, name="measure")
        return {link: measured[link.source][link.target] for link in expected}


def _with_counts(verified: Evidence, affected: Mapping[Link, int]) -> Evidence:
    return replace(verified, details=verified.details | {AFFECTED: by_link(affected)}) if affected else verified


def _mismatch(link: Link, expected: Impairment, seconds: float | None, reverse_impaired: bool) -> str:
    """Describes how a measurement contradicts the expected impairment, or returns an empty string."""
    traffic = f"traffic from {link.source} to {link.target}"
    if expected.clogged:
        return "" if seconds is None else f"{traffic} arrives after {seconds:.3f} s"
    if replace(expected, connection=0, min_bytes=0, after_bytes=0) == NO_IMPAIRMENT:
        slow = (seconds is None or seconds > MAX_HEALTHY_S) and not reverse_impaired
        return f"{traffic} is still delayed: {seconds} s" if slow else ""
    if seconds is None:
        return "" if reverse_impaired else f"{traffic} does not arrive"
    return f"{traffic} is not delayed: {seconds:.3f} s" if seconds < _min_delay_s(expected) else ""


def _min_delay_s(expected: Impairment) -> float:
    return max(0.0, expected.delay_s - expected.jitter_s) + (NARROW_S if expected.bytes_per_s else 0.0)


def _timeout_s(expected: Impairment) -> float:
    return SILENT_S if expected.clogged else MEASURE_TIMEOUT_S + expected.delay_s + expected.jitter_s


def link_of(state: PathState) -> Link:
    return Link(state.source, state.target)


# Connection reset faults for local nodes, verified by the relay's count of reset connections.


class LocalResets:
    """Injects connection resets through the relay."""

    def __init__(self, world: World, relay: RelayClient) -> None:
        self._world = world
        self._relay = relay
        self._before: dict[str, dict[str, int]] = {}
        """Each link's reset count at the start of a fault, by fault id."""

    async def begin(self, fault: str, links: Collection[Link], every_s: float) -> Evidence:
        now = await self._resets()
        before = self._before.setdefault(fault, {link.label: now[link.label] for link in sorted(links)})
        await self._relay.execute(Reset(fault, sorted(links), every_s))

        async def has_reset() -> bool:
            return any((await self._since(before)).values())

        await self._world.until(has_reset, RESET_TIMEOUT_S + every_s, every_s=POLL_INTERVAL_S)
        resets = await self._since(before)
        return evidence({"resets": resets}, [] if any(resets.values()) else ["there was no connection to reset"])

    async def end(self, fault: str) -> Evidence:
        await self._relay.execute(Restore(fault))
        remaining = [link_of(state).label for state in await self._states() if fault in state.resetting]
        resets = await self._since(self._before.get(fault, {}))
        if not remaining:
            self._before.pop(fault, None)
        return evidence({"resets": resets}, [f"{label} is still reset because of {fault}" for label in remaining])

    async def verify_healed(self) -> Evidence:
        remaining = sorted({fault for state in await self._states() for fault in state.resetting})
        return evidence({}, [f"the relay still resets connections because of {fault}" for fault in remaining])

    async def _since(self, before: dict[str, int]) -> dict[str, int]:
        now = await self._resets()
        return {label: now[label] - count for label, count in before.items()}

    async def _resets(self) -> dict[str, int]:
        return {link_of(state).label: state.resets for state in await self._states()}

    async def _states(self) -> list[PathState]:
        return await self._relay.execute(GetPaths())
