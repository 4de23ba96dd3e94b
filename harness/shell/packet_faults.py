"""Injects and verifies packet faults: loss, duplication, corruption, delay, reordering, bandwidth limits and clogs.

A *clog* makes all packets of a link wait until the fault ends. A *hold* does the same to one TCP connection. A link's
*total* impairment combines all faults on it, and is applied by rules on the link's target node.

To inject a fault:
1. Measure the *baseline*: how fast pings are without faults.
2. Add the rules.
3. Verify that pings show each effect, and that corruption causes checksum errors. Pings cannot show a hold.

To heal it:
1. Count the *affected* packets, which exclude pings.
2. Remove the rules.
3. Verify that pings return once, in order and as fast as the baseline, on the links that no other fault impairs.
"""

from __future__ import annotations

import itertools
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final

from raftstorm.checkers.coverage.fault_coverage import AFFECTED
from raftstorm.harness.on_nodes.link_impairment import NO_IMPAIRMENT, Impairment, combine
from raftstorm.harness.on_nodes.packets.pings import measure
from raftstorm.harness.on_nodes.probes import SILENT
from raftstorm.harness.on_nodes.sockets import protocol_counters
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import IN_FORCE, Evidence, Link
from raftstorm.harness.shell.execution import (
    Details,
    FaultError,
    by_name,
    call,
    evidence,
    on_each,
    took_effect,
)
from raftstorm.harness.shell.nfqueue_rules import Queueing, held_count
from raftstorm.harness.shell.partitions import affected_evidence, by_link
from raftstorm.harness.shell.reachability_probe import peer_host_and_port, probe
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import Lock, gather

MEASURE_S: Final = 2.0
"""The time allowed for a measurement, on top of the injected delay."""
MAX_MEASURE_S: Final = 7.0
VERIFY_TIMEOUT_S: Final = 3.0
"""How long verification is retried. It is short, because the fault is already active."""
MIN_VERIFY_ATTEMPTS: Final = 3
"""On a busy machine, one attempt outlasts the timeout, and a partition can end between its pings and its probes."""
PROBE_TIMEOUT_S: Final = 0.3
BASELINE_TOLERANCE_S: Final = 0.005
"""The most by which a healed link's fastest ping may exceed its baseline."""
DELAY_TOLERANCE: Final = 1.2
"""On a busy machine, the clock may be read some time after a ping has left."""
BANDWIDTH_TOLERANCE: Final = 1.3
"""The tolerance on measured bandwidth, since packets sent after a pause arrive early."""

PingStats = dict[str, Any]
"""The ping statistics of one link. "shown" is True if the pings showed the expected effects."""


def _sources(links: Iterable[Link], target: str) -> list[str]:
    """Returns the sources of the links to `target`."""
    return sorted(link.source for link in links if link.target == target)


def _fastest_ms(stats: PingStats) -> float:
    return float(stats["round_trip_ms"][0])


@dataclass
class _Fault:
    """One fault, from before its rules are added until its healing is verified."""

    id: str
    links: Sequence[Link] = ()
    impairment: Impairment = NO_IMPAIRMENT
    is_healing: bool = False
    kernel_counters_at_start: dict[str, dict[str, Any]] = field(default_factory=dict)
    """By target node."""
    affected_at_end: Details = field(default_factory=dict)
    """Kept for further attempts to heal, because removing the rules discards their counters."""

    @property
    def is_hold(self) -> bool:
        return bool(self.links and self.impairment.connection)

    @property
    def targets(self) -> list[str]:
        return sorted({link.target for link in self.links})


class _LinkMeter:
    """Measures links, and knows nothing about faults."""

    def __init__(self, world: World, nodes: Mapping[str, Node], queue: Queueing) -> None:
        self._world = world
        self._nodes = nodes
        self._queue = queue
        self.baseline_ms: dict[Link, float] = {}
        """The fastest round trip of each link without faults."""

    async def ping(
        self, expected: Mapping[Link, Impairment], total: Mapping[Link, Impairment]
    ) -> dict[Link, PingStats]:
        """Pings all links concurrently, looking for the `expected` effects. Raises FaultError or ControlError."""
        address_of = {link: peer_host_and_port(self._nodes[link.target])[0] for link in sorted(expected)}

        async def ping_from(source: str) -> dict[str, PingStats]:
            links = [link for link in address_of if link.source == source]
            max_delay_s = max(total[link].delay_s + total[link].jitter_s + total[link].slow_s for link in links)
            impairments = {address_of[link]: [expected[link].as_dict(), total[link].as_dict()] for link in links}
            seconds = min(MAX_MEASURE_S, MEASURE_S + 3 * max_delay_s)
            return await call(self._nodes[source], measure, impairments, seconds)

        sources = sorted({link.source for link in expected})
        stats = await gather(self._world, {source: ping_from(source) for source in sources}, name="measure")
        return {link: stats[link.source][address] for link, address in address_of.items()}

    async def _ping_unimpaired(self, links: Iterable[Link]) -> dict[Link, PingStats]:
        """Pings links that should have no impairment. "shown" then means that the pings returned normally."""
        unimpaired = dict.fromkeys(links, NO_IMPAIRMENT)
        return await self.ping(expected=unimpaired, total=unimpaired)

    async def extend_baseline(self, unimpaired: Iterable[Link]) -> None:
        if unmeasured := [link for link in unimpaired if link not in self.baseline_ms]:
            for link, stats in (await self._ping_unimpaired(unmeasured)).items():
                if "round_trip_ms" in stats:
                    self.baseline_ms[link] = _fastest_ms(stats)

    async def partitioned(self, links: Iterable[Link]) -> list[Link]:
        """Returns those of the links that a partition cuts. Packet faults never affect the probes that show this."""
        requests: dict[str, dict[str, Node]] = {}
        for source, target in links:
            requests.setdefault(source, {})[target] = self._nodes[target]
        ports = self._queue.probes
        probes = {
            name: probe(self._nodes[name], requests[name], timeout_s=PROBE_TIMEOUT_S, ports=ports) for name in requests
        }
        outcomes = await gather(self._world, probes, name="reach")
        return [Link(source, to) for source in outcomes for to in outcomes[source] if outcomes[source][to] == SILENT]

    async def checksum_errors(self, targets: Collection[str]) -> dict[str, int]:
        reads = {name: call(self._nodes[name], protocol_counters, "Icmp") for name in sorted(targets)}
        output = await gather(self._world, reads, name="checksums")
        return {name: output[name]["InCsumErrors"] for name in output}

    async def verify_unimpaired(self, links: Iterable[Link]) -> tuple[dict[Link, PingStats], list[str]]:
        """Measures healed links. Returns the statistics, and an error for each link that is still impaired."""
        measured = await self._ping_unimpaired(links)
        abnormal = [link for link, stats in measured.items() if not self._is_normal(link, stats)]
        # A partition is another fault's doing, even if it drops only the responses to the pings.
        found = await self.partitioned({*abnormal, *(Link(to, source) for source, to in abnormal)})
        cut = {*found, *(Link(to, source) for source, to in found)}
        return measured, [f"{link.label} is still impaired: {measured[link]}" for link in abnormal if link not in cut]

    def _is_normal(self, link: Link, measured: PingStats) -> bool:
        """Returns True if a link's pings returned normally, and as fast as its baseline if it has one."""
        if not measured["shown"]:
            return False
        baseline_ms = self.baseline_ms.get(link)
        return baseline_ms is None or _fastest_ms(measured) <= baseline_ms + BASELINE_TOLERANCE_S * 1000


class ShellPackets:
    def __init__(self, world: World, nodes: Sequence[Node], queueing: Queueing | None = None) -> None:
        self._world = world
        self._nodes = by_name(nodes)
        self._queue = queueing or Queueing(self._nodes)
        self._meter = _LinkMeter(world, self._nodes, self._queue)
        self._faults: dict[str, _Fault] = {}
        self._locks = {name: Lock(world) for name in self._nodes}
        """Serialises updates per node, so that the latest one wins."""
        self._baseline_lock = Lock(world)

    def _lookup(self, fault: str) -> _Fault:
        """An unknown fault has no links, so that there is nothing to verify or heal."""
        return self._faults.get(fault, _Fault(fault))

    def _applied_faults(self) -> list[_Fault]:
        return [fault for _, fault in sorted(self._faults.items()) if not fault.is_healing]

    def _total_impairment(self, link: Link) -> Impairment:
        return combine(fault.impairment for fault in self._applied_faults() if link in fault.links)

    def _totals_by_source(self, name: str) -> dict[str, Impairment]:
        """Returns the total impairment of each link to this node, by source."""
        links = {link for fault in self._applied_faults() for link in fault.links}
        return {source: self._total_impairment(Link(source, name)) for source in _sources(links, name)}

    def _unimpaired(self, links: Iterable[Link]) -> list[Link]:
        return [link for link in links if self._total_impairment(link) is NO_IMPAIRMENT]

    async def _on_targets(
        self, fault: _Fault, action: Callable[[str, _Fault], Awaitable[Details]], task: str
    ) -> Evidence:
        async def locked_action(name: str) -> Details:
            async with self._locks[name]:
                return await action(name, fault)

        response = await on_each(self._world, {name: locked_action(name) for name in fault.targets}, name=task)
        return Evidence(effective=response.effective, details={"nodes": response.details}, reason=response.reason)

    async def _count_affected(self, fault: _Fault) -> Details:
        counts = {name: self._queue.count_queued(name, fault.id, _sources(fault.links, name)) for name in fault.targets}
        return affected_evidence(await gather(self._world, counts, name="count"))

    # Injecting.

    async def impair(self, fault: str, links: Collection[Link], impairment: Impairment) -> Evidence:
        try:
            if not impairment.connection:  # a hold does not change how pings travel
                await self._measure_baseline()
            # Recorded first, so that a partly applied fault is healed too.
            self._faults[fault] = replace(self._lookup(fault), links=sorted(set(links)), impairment=impairment)
            return await self._apply_and_verify(self._faults[fault])
        except FaultError as error:
            return evidence({}, [str(error)])

    async def _measure_baseline(self) -> None:
        async with self._baseline_lock:  # concurrent faults measure it only once
            if self._meter.baseline_ms and self._faults:  # its gaps are filled only while no fault is active
                return
            all_links = [Link(source, target) for source, target in itertools.permutations(self._nodes, 2)]
            await self._meter.extend_baseline(self._unimpaired(all_links))

    async def _apply_and_verify(self, fault: _Fault) -> Evidence:
        checksum_errors_before = await self._meter.checksum_errors(fault.targets if fault.impairment.corrupt else ())
        start_ns = self._world.now()
        applied = await self._on_targets(fault, self._add_rules, "impair")
        if not applied.effective:
            return applied
        timing = {IN_FORCE: round((self._world.now() - start_ns) / 1e9, 3), **took_effect(self._world, start_ns)}
        if fault.is_hold:
            return evidence(applied.details | timing | {AFFECTED: by_link(dict.fromkeys(fault.links, 0))}, [])

        deadline_ns = self._world.now() + int(VERIFY_TIMEOUT_S * 1e9)
        for attempt in itertools.count(1):
            result = await self._verify(fault, checksum_errors_before)
            if result.effective or (attempt >= MIN_VERIFY_ATTEMPTS and self._world.now() >= deadline_ns):
                break
        details = applied.details | timing | result.details | await self._count_affected(fault)
        return Evidence(effective=result.effective, details=details, reason=result.reason)

    async def _add_rules(self, name: str, fault: _Fault) -> Details:
        sources = _sources(fault.links, name)
        response = await self._queue.add_fault(name, fault.id, sources, self._totals_by_source(name))
        fault.kernel_counters_at_start[name] = response.pop("kernel", {})
        return response

    async def _verify(self, fault: _Fault, checksum_errors_before: Mapping[str, int]) -> Evidence:
        total = {link: self._total_impairment(link) for link in fault.links}
        pings = await self._meter.ping(dict.fromkeys(fault.links, fault.impairment), total)

        # Another fault's partition or clog hides this fault's effects.
        cut = await self._meter.partitioned(link for link in fault.links if not pings[link]["answered"])
        clogged_by_others = [link for link in fault.links if total[link].clogged and not fault.impairment.clogged]
        visible_links = [link for link in fault.links if link not in (*cut, *clogged_by_others)]

        problems = [] if visible_links else ["other faults cut or clog all of these links"]
        corrupted_targets = set()
        for link in visible_links:
            if problem := missing_effect(pings[link], fault.impairment, total[link]):
                problems.append(f"{link.label} {problem}")
            if fault.impairment.corrupt and not total[link].clogged:  # a clogged link delivers no packet
                corrupted_targets.add(link.target)
        counts = await self._meter.checksum_errors(corrupted_targets)
        new_checksum_errors = {name: count - checksum_errors_before[name] for name, count in counts.items()}
        problems += missing_checksum_errors(new_checksum_errors)

        details = {
            "links": by_link(pings),
            "checksum_errors": new_checksum_errors,
            "cut": [link.label for link in cut],
            "clogged": [link.label for link in clogged_by_others],
        }
        return evidence({name: value for name, value in details.items() if value}, problems)

    async def verify_active(self, fault: str) -> Evidence:
        return await self._on_targets(
            self._lookup(fault), lambda name, _: self._queue.verify_active(name, fault), "verify"
        )

    # Healing.

    async def heal(self, fault: str) -> Evidence:
        result = await self._remove_and_verify(self._lookup(fault))
        if result.effective:  # otherwise the caller tries again
            self._faults.pop(fault, None)
        return result

    async def _remove_and_verify(self, fault: _Fault) -> Evidence:
        if not fault.is_hold:
            with suppress(FaultError):  # the rules are gone if adding them failed, or if this is not the first attempt
                fault.affected_at_end = await self._count_affected(fault)
        fault.is_healing = True
        removal = await self._on_targets(fault, self._remove_rules, "heal")
        if not removal.effective:
            return removal
        if fault.is_hold:  # the nodes report held packets when they release them
            fault.affected_at_end.setdefault(AFFECTED, _held_packets(fault.links, removal.details["nodes"]))
        try:
            pings, errors = await self._meter.verify_unimpaired(self._unimpaired(fault.links))
        except FaultError as error:
            return evidence(removal.details, [str(error)])
        return evidence(removal.details | {"links": by_link(pings)} | fault.affected_at_end, errors)

    async def _remove_rules(self, name: str, fault: _Fault) -> Details:
        response = await self._queue.remove_fault(name, fault.id, self._totals_by_source(name))
        before = fault.kernel_counters_at_start.get(name, {})
        after = response.pop("kernel", {})
        return response | {"kernel": {counter: value - before.get(counter, value) for counter, value in after.items()}}

    async def verify_healed(self) -> Evidence:
        checks = {name: self._queue.leftovers(name) for name in self._nodes}
        try:
            left = await gather(self._world, checks, name="leftovers")
            measured, errors = await self._meter.verify_unimpaired(self._meter.baseline_ms.keys())
        except FaultError as error:
            return evidence({}, [str(error)])
        leftovers = [error for node_errors in left.values() for error in node_errors]
        return evidence({"links": by_link(measured)}, leftovers + errors)


def _held_packets(links: Iterable[Link], responses: Mapping[str, Details]) -> Details:
    return by_link({link: held_count(responses[link.target], link.source) for link in sorted(links)})


def missing_effect(measured: PingStats, expected: Impairment, total: Impairment) -> str | None:
    """Describes an expected effect that the measurement does not show, or returns None."""
    if not measured["shown"]:
        return f"did not show {', '.join(expected.as_dict())}: {measured}"
    min_ms = 1000 * (total.delay_s - total.jitter_s)
    can_check_delay = "round_trip_ms" in measured and not total.clogged
    if can_check_delay and _fastest_ms(measured) < min_ms / DELAY_TOLERANCE:
        return f"takes {_fastest_ms(measured):g} ms, not {min_ms:g} ms or more"
    can_check_bandwidth = expected.bytes_per_s and not expected.clogged
    if can_check_bandwidth and measured["bytes_per_s"] > BANDWIDTH_TOLERANCE * expected.bytes_per_s:
        return f"carries {measured['bytes_per_s']:g} bytes per second, not {expected.bytes_per_s:g}"
    return None


def missing_checksum_errors(checksum_errors: Mapping[str, int]) -> list[str]:
    return [f"{name} has counted no checksum error" for name, count in checksum_errors.items() if count <= 0]
