"""Injects and verifies packet faults: loss, duplication, corruption, delay, reordering, bandwidth limits and clogs.

A *clog* makes all packets of a link wait until the fault ends. A *hold* does the same to one TCP connection.

Faults on the same link are combined and heal independently. Pings from the source must show each requested effect;
corruption is verified by the receiver's checksum errors. After healing, pings must return once, in order and as fast as
before. Links on which another fault hides these effects are not measured.

The evidence of injecting and of healing also counts the packets other than pings that the fault has affected so far.
Pings cannot show a hold. Its evidence is the number of held packets, as counted on the receiving node.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from raftstorm.checkers.coverage.fault_coverage import AFFECTED
from raftstorm.harness.on_nodes.link_impairment import NO_IMPAIRMENT, Impairment, combine
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import IN_FORCE, Evidence, Link
from raftstorm.harness.shell.execution import (
    Details,
    FaultError,
    by_name,
    evidence,
    on_each,
    run,
    run_program,
    took_effect,
)
from raftstorm.harness.shell.nfqueue_rules import PROGRAM, Queueing, held_count
from raftstorm.harness.shell.partitions import affected_evidence, by_link
from raftstorm.harness.shell.reachability_probe import SILENT, peer_host_and_port, probe
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import Lock, gather

MEASURE_S: Final = 2.0
"""The time allowed for a measurement, on top of the injected delay."""
MAX_MEASURE_S: Final = 7.0
VERIFY_TIMEOUT_S: Final = 3.0
"""How long verification is retried on a busy machine. It is short, because the fault is already active."""
PROBE_TIMEOUT_S: Final = 0.3
BASELINE_TOLERANCE_S: Final = 0.005
"""The most by which a healed link's fastest ping may exceed its baseline."""
DELAY_TOLERANCE: Final = 1.2
"""On a busy machine, the clock may be read some time after a ping has left."""
BANDWIDTH_TOLERANCE: Final = 1.3
"""The tolerance on measured bandwidth, since packets sent after a pause arrive early."""

PingStats = dict[str, Any]
"""The ping statistics of one link. "shown" is True if the pings showed the expected effects."""


@dataclass
class _Counters:
    """What the nodes had counted at the start and at the end of one fault."""

    kernel_at_start: dict[str, dict[str, Any]] = field(default_factory=dict)
    checksum_errors_at_start: dict[str, int] = field(default_factory=dict)
    affected_at_end: Details = field(default_factory=dict)
    """Kept for further attempts to heal, because removing the rules discards their counters."""


class ShellPackets:
    def __init__(self, world: World, nodes: Sequence[Node], queueing: Queueing | None = None) -> None:
        self._world = world
        self._nodes = by_name(nodes)
        self._queue = queueing or Queueing(self._nodes)
        self._impairments: dict[str, dict[Link, Impairment]] = {}
        """What each fault does to its links. A fault stays here until its healing is verified."""
        self._healing: set[str] = set()
        """Faults that were removed but whose healing is not verified yet."""
        self._locks = {name: Lock(world) for name in self._nodes}
        """Serialises updates per node, so that the latest one wins."""
        self._counters: dict[str, _Counters] = defaultdict(_Counters)
        self._baseline_ms: dict[Link, float] = {}
        """The fastest round trip of each link without faults."""
        self._baseline_lock = Lock(world)
        """Ensures that concurrent faults measure the baseline only once."""

    def _is_hold(self, fault: str) -> bool:
        return any(impairment.connection for impairment in self._impairments.get(fault, {}).values())

    def _applied_faults(self) -> list[str]:
        """Returns the faults whose removal has not begun."""
        return sorted(self._impairments.keys() - self._healing)

    def _total_impairment(self, link: Link) -> Impairment:
        """Combines the impairments of all faults on a link."""
        return combine(
            self._impairments[fault][link] for fault in self._applied_faults() if link in self._impairments[fault]
        )

    def _totals_by_source(self, name: str) -> dict[str, Impairment]:
        """Returns the total impairment of each link to this node, by source."""
        links = {link for fault in self._applied_faults() for link in self._impairments[fault]}
        return {source: self._total_impairment(Link(source, name)) for source in _sources(links, name)}

    async def _on_targets(self, fault: str, action: Callable[[str], Awaitable[Details]], task: str) -> Evidence:
        """Runs an action on each node that receives packets affected by the fault."""
        targets = sorted({link.target for link in self._impairments.get(fault, {})})
        response = await on_each(self._world, {target: action(target) for target in targets}, name=task)
        return Evidence(effective=response.effective, details={"nodes": response.details}, reason=response.reason)

    async def impair(self, fault: str, links: Collection[Link], impairment: Impairment) -> Evidence:
        try:
            if not impairment.connection:  # a hold does not change how pings travel
                async with self._baseline_lock:
                    await self._measure_baseline()
            # Recorded first, so that a partly applied fault is healed too.
            self._impairments[fault] = dict.fromkeys(links, impairment)
            return await self._impair(fault, sorted(links))
        except FaultError as error:
            return evidence({}, [str(error)])

    async def _impair(self, fault: str, links: Sequence[Link]) -> Evidence:
        corrupted = {link.target for link in links if self._impairments[fault][link].corrupt}
        self._counters[fault].checksum_errors_at_start = await self._checksum_errors(corrupted)
        start_ns = self._world.now()
        applied = await self._on_targets(fault, lambda name: self._add(name, fault), "impair")
        if not applied.effective:
            return applied
        timing = {IN_FORCE: round((self._world.now() - start_ns) / 1e9, 3), **took_effect(self._world, start_ns)}
        if self._is_hold(fault):
            return evidence(applied.details | timing | {AFFECTED: by_link(dict.fromkeys(links, 0))}, [])
        result = await self._verify_with_retries(fault, links)
        details = applied.details | timing | result.details | await self._count_affected(fault)
        return Evidence(effective=result.effective, details=details, reason=result.reason)

    async def _add(self, name: str, fault: str) -> Details:
        async with self._locks[name]:
            response = await self._queue.add_fault(
                name, fault, _sources(self._impairments[fault], name), self._totals_by_source(name)
            )
            self._counters[fault].kernel_at_start[name] = response.pop("kernel", {})
            return response

    async def _verify_with_retries(self, fault: str, links: Sequence[Link]) -> Evidence:
        deadline_ns = self._world.now() + int(VERIFY_TIMEOUT_S * 1e9)
        while True:
            result = await self._verify(fault, links)
            if result.effective or self._world.now() >= deadline_ns:
                return result

    async def _verify(self, fault: str, links: Sequence[Link]) -> Evidence:
        """Measures a fault's effects on its links, except where another fault's partition or clog hides them."""
        expected = self._impairments[fault]  # of this fault alone
        total = {link: self._total_impairment(link) for link in links}  # of all faults together
        measured = await self._measure(expected, total)
        cut = await self._partitioned(link for link in links if not measured[link]["answered"])
        clogged_by_others = [link for link in links if total[link].clogged and not expected[link].clogged]
        measurable = [link for link in links if link not in cut and link not in clogged_by_others]

        # A clogged link delivers no packet, so its receiver cannot count checksum errors.
        corrupting = [link for link in measurable if expected[link].corrupt and not total[link].clogged]
        checksum_errors = await self._new_checksum_errors(fault, {link.target for link in corrupting})

        missing = {link: missing_effect(measured[link], expected[link], total[link]) for link in measurable}
        problems = [f"{link.label} {problem}" for link, problem in missing.items() if problem]
        if not measurable:
            problems.append("other faults cut or clog all of these links")
        problems += missing_checksum_errors(checksum_errors)

        details = {
            "links": by_link(measured),
            "checksum_errors": checksum_errors,
            "cut": [link.label for link in cut],
            "clogged": [link.label for link in clogged_by_others],
        }
        return evidence({name: value for name, value in details.items() if value}, problems)

    async def verify_active(self, fault: str) -> Evidence:
        return await self._on_targets(fault, lambda name: self._verify_rules(name, fault), "verify")

    async def _verify_rules(self, name: str, fault: str) -> Details:
        async with self._locks[name]:
            return await self._queue.verify_active(name, fault)

    async def heal(self, fault: str) -> Evidence:
        removal = await self._remove_and_count(fault)
        if not removal.effective:
            return removal
        links = self._impairments.get(fault, {})
        freed_links = [link for link in links if self._total_impairment(link) is NO_IMPAIRMENT]
        try:
            measured, errors = await self._verify_unimpaired(freed_links)
        except FaultError as error:
            return evidence(removal.details, [str(error)])
        details = removal.details | {"links": by_link(measured)} | self._counters[fault].affected_at_end
        if not errors:  # otherwise it stays in `_healing`, to be verified again
            self._impairments.pop(fault, None)
            self._counters.pop(fault)
            self._healing.discard(fault)
        return evidence(details, errors)

    async def _remove_and_count(self, fault: str) -> Evidence:
        counters = self._counters[fault]
        if not self._is_hold(fault):
            with suppress(FaultError):  # the rules are gone if adding them failed, or if this is not the first attempt
                counters.affected_at_end = await self._count_affected(fault)
        self._healing.add(fault)
        removal = await self._on_targets(fault, lambda name: self._remove(name, fault), "heal")
        if self._is_hold(fault) and removal.effective:  # the nodes report held packets when they release them
            held = _held_packets(self._impairments[fault], removal.details["nodes"])
            counters.affected_at_end.setdefault(AFFECTED, held)
        return removal

    async def _remove(self, name: str, fault: str) -> Details:
        async with self._locks[name]:
            response = await self._queue.remove_fault(name, fault, self._totals_by_source(name))
            before = self._counters[fault].kernel_at_start.get(name, {})
            after = response.pop("kernel", {})
            increases = {counter: value - before.get(counter, value) for counter, value in after.items()}
            return response | {"kernel": increases}

    async def _count_affected(self, fault: str) -> Details:
        links = self._impairments.get(fault, {})
        targets = sorted({link.target for link in links})
        counts = {name: self._queue.count_queued(name, fault, _sources(links, name)) for name in targets}
        return affected_evidence(await gather(self._world, counts, name="count"))

    async def verify_healed(self) -> Evidence:
        checks = {name: self._queue.leftovers(name) for name in self._nodes}
        try:
            left = await gather(self._world, checks, name="leftovers")
            measured, errors = await self._verify_unimpaired(self._baseline_ms)  # empty if there never was a fault
        except FaultError as error:
            return evidence({}, [str(error)])
        leftovers = [error for node_errors in left.values() for error in node_errors]
        return evidence({"links": by_link(measured)}, leftovers + errors)

    async def _measure_baseline(self) -> None:
        """Measures the baseline of the unimpaired links that have none yet."""
        if self._baseline_ms and self._impairments:  # gaps in the baseline are filled only while no fault is active
            return
        unimpaired = [link for link in self._all_links() if self._total_impairment(link) is NO_IMPAIRMENT]
        unmeasured = [link for link in unimpaired if link not in self._baseline_ms]
        if not unmeasured:
            return
        for link, stats in (await self._measure_unimpaired(unmeasured)).items():
            if "round_trip_ms" in stats:
                self._baseline_ms[link] = _fastest_ms(stats)

    async def _measure_unimpaired(self, links: Iterable[Link]) -> dict[Link, PingStats]:
        """Pings links that should have no impairment. "shown" then means that the pings returned normally."""
        unimpaired = dict.fromkeys(links, NO_IMPAIRMENT)
        return await self._measure(expected=unimpaired, total=unimpaired)

    async def _measure(
        self, expected: Mapping[Link, Impairment], total: Mapping[Link, Impairment]
    ) -> dict[Link, PingStats]:
        """Pings all links concurrently, looking for the `expected` effects. Raises FaultError or ControlError."""
        address_of = {link: peer_host_and_port(self._nodes[link.target])[0] for link in sorted(expected)}

        async def ping_from(source: str) -> dict[str, PingStats]:
            links = [link for link in address_of if link.source == source]
            max_delay_s = max(total[link].delay_s + total[link].jitter_s + total[link].slow_s for link in links)
            request = {
                "links": {address_of[link]: [expected[link].as_dict(), total[link].as_dict()] for link in links},
                "seconds": min(MAX_MEASURE_S, MEASURE_S + 3 * max_delay_s),
            }
            stats_by_address, _ = await run_program(self._nodes[source], PROGRAM, "measure", request)
            return dict(stats_by_address)

        sources = sorted({link.source for link in expected})
        stats = await gather(self._world, {source: ping_from(source) for source in sources}, name="measure")
        return {link: stats[link.source][address] for link, address in address_of.items()}

    async def _partitioned(self, links: Iterable[Link]) -> list[Link]:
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

    async def _new_checksum_errors(self, fault: str, targets: Collection[str]) -> dict[str, int]:
        """Returns each target's ICMP checksum errors since the fault began."""
        now = await self._checksum_errors(targets)
        return {name: now[name] - self._counters[fault].checksum_errors_at_start[name] for name in now}

    async def _checksum_errors(self, targets: Collection[str]) -> dict[str, int]:
        reads = {name: run(self._nodes[name], "grep ^Icmp: /proc/net/snmp") for name in sorted(targets)}
        output = await gather(self._world, reads, name="checksums")
        return {name: _snmp(output[name])["InCsumErrors"] for name in output}

    async def _verify_unimpaired(self, links: Iterable[Link]) -> tuple[dict[Link, PingStats], list[str]]:
        """Measures healed links. Returns the statistics, and an error for each link that is still impaired."""
        measured = await self._measure_unimpaired(links)
        abnormal = [link for link, stats in measured.items() if not self._is_normal(link, stats)]
        cut = await self._partitioned(abnormal)  # a partition is another fault's doing
        return measured, [f"{link.label} is still impaired: {measured[link]}" for link in abnormal if link not in cut]

    def _is_normal(self, link: Link, measured: PingStats) -> bool:
        """Returns True if a link's pings returned normally, and as fast as its baseline if it has one."""
        if not measured["shown"]:
            return False
        baseline_ms = self._baseline_ms.get(link)
        return baseline_ms is None or _fastest_ms(measured) <= baseline_ms + BASELINE_TOLERANCE_S * 1000

    def _all_links(self) -> list[Link]:
        return [Link(source, target) for source in self._nodes for target in self._nodes if source != target]


def _held_packets(links: Iterable[Link], responses: Mapping[str, Details]) -> Details:
    return by_link({link: held_count(responses[link.target], link.source) for link in sorted(links)})


def _sources(links: Iterable[Link], target: str) -> list[str]:
    """Returns the sources of the links to `target`."""
    return sorted(link.source for link in links if link.target == target)


def _fastest_ms(stats: PingStats) -> float:
    return float(stats["round_trip_ms"][0])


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


def _snmp(text: str) -> dict[str, int]:
    """Parses one protocol's counters from /proc/net/snmp: a line of names, then a line of values."""
    names, numbers = (line.split()[1:] for line in text.splitlines()[:2])
    return dict(zip(names, map(int, numbers), strict=True))
