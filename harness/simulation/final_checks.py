"""The checks that follow the final reads of a simulated run, around the final restart of all nodes.

    rest -> a lost follower -> rest -> a lost leader -> rest -> membership change and transfer -> rest
        -> every kind of request -> (restart) -> rest -> state of the probe's keys -> damaged copies of a disk -> traces

They stop at the run's first finding, because later ones would mostly be its consequences.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sized
from copy import deepcopy
from fnmatch import filter as matching
from functools import partial
from random import Random
from typing import Final

from raftstorm.checkers.formatting.exception_text import describe_exception
from raftstorm.checkers.raft.catalog import APPLICATION, CONVENTIONS, describe_violation
from raftstorm.checkers.units import NS
from raftstorm.harness.plugins.node.capabilities import Corruption, FileKind
from raftstorm.harness.simulation.bundled.failure_probe import FailureProbe
from raftstorm.harness.simulation.bundled.protocol_probe import ProbeFailed, ProtocolProbe
from raftstorm.harness.simulation.bundled.trace_check import check_traces
from raftstorm.harness.simulation.cluster import SimulatedCluster, SimulatedSystem
from raftstorm.harness.simulation.disk import Disk
from raftstorm.harness.simulation.interface import CorruptStorage, Node, Problem, RaftState, Report

FINAL_INVARIANTS: Final = (
    "data-survives-a-restart",
    "deadlines-expire",
    "idle-clusters-are-quiet",
    "requests-are-served",
    "resources-are-released",
    "responses-follow-the-protocol",
    "traces-are-current",
    "work-is-finished",
)
"""The invariants that only these checks cover."""

Check = Callable[[], Awaitable[Problem | None]]

RULE: Final = "disk-faults-stop-the-node"
CORRUPTIONS: Final = (Corruption.BIT_FLIP, Corruption.BIT_FLIP, Corruption.TRUNCATION) * 2
HEADER_BYTES: Final = 48
"""A generous size for a file's header, which a uniformly random truncation hardly ever hits."""
Files = Mapping[str, bytes]

DEADLINE_S: Final = 15.0
POLL_INTERVAL_S: Final = 0.25


class FinalChecks:
    """The checks at the end of a simulated run.

    `report` is called with the id and text of each violation, and must add it to `findings`. `note` adds a note to the
    history."""

    def __init__(self, cluster: SimulatedCluster, report: Report, findings: Sized, note: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._report = report
        self._findings = findings
        self._note = note
        self._after = ""
        """Names the final restart once it has happened, since a violation may need it."""
        self._rest = partial(wait_for_rest, cluster)
        self._probe = ProtocolProbe(cluster)
        self._failures = FailureProbe(cluster, note)

    async def before_restart(self, *, with_faults: bool) -> None:
        if with_faults and {APPLICATION, CONVENTIONS} <= self._cluster.implementation.features:
            await self._run(self._rest, self._failures.check_lost_follower)
            await self._run(self._rest, self._failures.check_lost_leader)
        await self._run(self._rest, self._probe.check_administration, self._rest, self._probe.check_requests)

    async def after_restart(self, *, restarted: bool) -> None:
        if restarted:
            self._after = "following the final restart of all nodes, "
        check_state = partial(self._probe.check_state, restarted=restarted)
        await self._run(self._rest, check_state, self._check_disks, partial(check_traces, self._cluster))

    async def _check_disks(self) -> Problem | None:
        return check_damaged_copies(self._cluster)

    async def _run(self, *checks: Check) -> None:
        for check in checks:
            if self._findings:
                return
            try:
                problem = await check()
            except ProbeFailed as failure:
                problem = failure.problem
            if problem is not None:
                self._report_problem(problem)

    def _report_problem(self, problem: Problem) -> None:
        what, details = self._after + problem.what, {}
        if problem.entry is not None:
            details["entry"] = problem.entry
            snapshot = self._cluster.safety.loaded_snapshots.get(problem.node, 0)
            if snapshot >= problem.entry:
                what += f" ({problem.node} has that entry from a snapshot up to entry {snapshot})"
        self._note(f"the final checks find a violation on {problem.node}")  # the timeline ends with the history
        self._report(problem.rule, describe_violation(problem.rule, what), node=problem.node, **details)


# Starts a node from damaged copies of a final disk, which it must refuse.
#
# A corruption fault takes a node out for seconds, so a run has room for only a few. Copies cost no virtual time and
# affect nothing, so every run can try many.


def check_damaged_copies(cluster: SimulatedCluster) -> Problem | None:
    """Starts a random node from corrupted copies of its disk, and returns the first corruption that it fails to detect.

    The cluster must be at rest."""
    if RULE in cluster.safety.not_applicable:
        return None
    rng = cluster.world.random("damaged-copies")
    machine = rng.choice(cluster.running)
    copies = [*_corrupted(machine.disk, rng)]
    if CONVENTIONS in cluster.implementation.features:  # another design might rebuild a missing file
        copies += _incomplete(machine.disk.read(), rng)
    for damage, files in copies:
        try:
            cluster.implementation.create_node(machine.config, files, Random(0), machine.clocks(), cluster.safety)
        except CorruptStorage:
            continue
        except Exception as error:
            return Problem(RULE, machine.name, f"{machine.name} crashes if {damage}: {describe_exception(error)}")
        return Problem(RULE, machine.name, f"{machine.name} starts from a copy of its disk in which {damage}")
    return None


def _corrupted(disk: Disk, rng: Random) -> Iterator[tuple[str, Files]]:
    for corruption in CORRUPTIONS:
        copy = deepcopy(disk)
        if (damage := copy.corrupt(corruption, rng, [*SimulatedSystem.files.values()])) is not None:
            yield f"{damage.file} is damaged at byte {damage.byte} ({corruption})", copy.read()


def _incomplete(files: Files, rng: Random) -> Iterator[tuple[str, Files]]:
    """Produces copies of the disk with a file missing, or with a finished file cut short near its header.

    The oldest and the newest log segment are never removed, because a node cannot be expected to notice their
    absence."""
    snapshots = matching(files, SimulatedSystem.files[FileKind.SNAPSHOT])
    segments = sorted(matching(files, SimulatedSystem.files[FileKind.LOG]))
    losses = [snapshots, segments] if snapshots else []
    if inner := segments[1:-1]:
        losses.append([rng.choice(inner)])
    for lost in losses:
        yield f"{', '.join(lost)} is missing", {name: data for name, data in files.items() if name not in lost}
    for name in (*snapshots, *segments[-2:-1]):
        size = rng.randrange(min(len(files[name]), HEADER_BYTES))
        yield f"{name} is cut short at byte {size}", {**files, name: files[name][:size]}


# Checks that a healed, idle cluster comes to rest.
#
# Work that is stuck or leaked often harms no client within a short run. At rest it stands out, because nothing else is
# going on. A condition is a violation only if it still holds at the deadline, so a slow but correct node passes.


async def wait_for_rest(cluster: SimulatedCluster) -> Problem | None:
    """Waits until the cluster is at rest.

    If it is not at rest by the deadline, returns a description of the remaining activity."""
    world, sent = cluster.world, cluster.safety.sent
    deadline = world.now() + int(DEADLINE_S * NS)

    def first(problems: Iterator[Problem]) -> Problem | None:
        return next((each for each in problems if each.rule not in cluster.safety.not_applicable), None)

    while True:
        before = sent.copy()
        await world.sleep(POLL_INTERVAL_S)
        unfinished = first(_unfinished_work(cluster))
        traffic = first(
            Problem("idle-clusters-are-quiet", sender, f"{sender} keeps sending {kind} messages")
            for sender, kind in sent - before
            if not kind.startswith("heartbeat")
        )
        if (unfinished or traffic) and world.now() <= deadline:
            continue  # looking for leftovers is slow, because it reads every disk
        problem = unfinished or first(_node_leftovers(cluster)) or traffic
        if problem is None or world.now() > deadline:
            return problem and problem._replace(what=f"after {DEADLINE_S:g} s without faults or load, {problem.what}")


def _unfinished_work(cluster: SimulatedCluster) -> Iterator[Problem]:
    leader = cluster.leader
    if leader is None or leader.node is None:
        yield Problem("somebody-is-elected", cluster.names[0], "there is no leader")
        return
    raft = leader.node.raft
    if raft.configuration.outgoing:
        yield Problem("work-is-finished", raft.id, f"{raft.id} still leads a joint configuration")
    # Without a no-op, which Raft does not require, entries of earlier terms wait for the next proposal.
    can_commit = raft.term_at(raft.last_index) == raft.term or CONVENTIONS in cluster.implementation.features
    if raft.commit < raft.last_index and can_commit:
        yield Problem("work-is-finished", raft.id, f"{raft.id} has not committed its entry {raft.commit + 1}")
    for name in sorted(raft.configuration.voters | raft.configuration.learners):
        if (what := _describe_lag(cluster.machines[name].node, raft)) is not None:
            yield Problem("work-is-finished", name, f"{name} {what}")


def _describe_lag(node: Node | None, leader: RaftState) -> str | None:
    if node is None:
        return "is not running"
    if (node.raft.term, node.raft.leader) != (leader.term, leader.id):
        return f"does not follow {leader.id} in term {leader.term}"
    if node.replica.applied < leader.commit:
        return f"has not applied entry {node.replica.applied + 1}"
    if node.raft.durable_index < node.raft.last_index:
        return f"has not made entry {node.raft.durable_index + 1} durable"
    return None


def _node_leftovers(cluster: SimulatedCluster) -> Iterator[Problem]:
    if (application := cluster.safety.application) is not None:
        for machine in cluster.running:
            yield from application.find_leftovers(machine.node, machine.disk.read)
