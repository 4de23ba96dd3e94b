"""Changes etcd's membership through the leader's cluster API, and replaces lost nodes.

A removed member exits and cannot return. Its node rejoins as a new member with an empty disk. Each step reconciles the
actual members with the desired ones:

    an unwanted member   is removed
    a learner            is started, and promoted once it has caught up
    a missing node       is emptied and added as a learner, one at a time

The member list is reread before every step, so lost responses are harmless. An indeterminate removal could take effect
at any later time, so it is always completed.

A joining server trusts the first member list it receives. If that list is stale, the server does not find itself, or
takes its old id, and exits. It is then removed and added again as a new member.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import closing, suppress
from typing import Any, Final, NamedTuple, Protocol

from raftstorm.checkers.cluster.leadership import leader_of
from raftstorm.checkers.raft.member_changes import ChangeKind
from raftstorm.harness.errors import ServerEnded
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import IN_FORCE, Evidence, Processes
from raftstorm.harness.plugins.system import Definite, Indefinite, Status
from raftstorm.harness.shell.server import remove_data
from raftstorm.harness.systems.etcd import wire
from raftstorm.harness.systems.etcd.key_operations import DELETE
from raftstorm.harness.systems.etcd.requester import Requester
from raftstorm.harness.systems.etcd.status import MEMBERS, TRANSFER
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import Lock, gather

ADD: Final = "/v3/cluster/member/add"
REMOVE: Final = "/v3/cluster/member/remove"
PROMOTE: Final = "/v3/cluster/member/promote"
ABSENT_KEY: Final = "nothing"
"""A key that never exists."""
REQUEST_TIMEOUT_S: Final = 1.0
TRANSFER_TIMEOUT_S: Final = 2.0
"""The timeout of a leadership transfer. The leader gives up after one second without reporting it."""
PROGRESS_TIMEOUT_S: Final = 8.0
"""How long to wait after the last step, which may have caused two elections."""
MAX_RECONCILE_S: Final = 60.0
"""The time limit while the voters stay the same, which ends a loop of members that exit right after joining."""
POLL_INTERVAL_S: Final = 0.1


class Member(NamedTuple):
    id: int
    node: str
    learner: bool


class MemberLifecycle(Protocol):
    """The system methods needed to add a member. All except `status` raise ControlError."""

    async def renew(self, node: Node, members: Sequence[Node]) -> None:
        """Stops the server, deletes its data and configures it to join `members`."""

    async def start(self, node: Node) -> int: ...
    async def pid(self, node: Node) -> int | None: ...
    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None: ...


class EtcdMembership:
    """Changes etcd's membership for membership faults.

    The desired members are the nodes that no active fault has removed."""

    exits_on_removal: Final = True
    rejoins_empty: Final = True
    change_kinds: Final = tuple(ChangeKind)

    def __init__(self, world: World, nodes: Sequence[Node], system: MemberLifecycle) -> None:
        self._world = world
        self._nodes = {node.name: node for node in nodes}
        self._system = system
        self._removed: dict[str, tuple[str, ...]] = {}
        self._must_remove: set[int] = set()
        """The ids of members that must be removed even if their node is desired."""
        self._started: set[int] = set()
        """The ids of the learners whose servers have been started."""
        self._lock = Lock(world)
        self._progress_ns = 0
        """The time of the last progress. A fixed deadline could expire during one slow server start."""

    async def remove(self, fault: str, names: Collection[str]) -> Evidence:
        self._removed[fault] = tuple(names)
        if not self._desired_members():
            return Evidence.refused("no member would be left")
        return await self._reconcile()

    async def restore(self, fault: str) -> Evidence:
        self._removed.pop(fault, None)
        return await self._reconcile() if self._desired_members() else Evidence(effective=True)

    async def request(self, via: str, kind: ChangeKind, name: str, *, timeout_s: float) -> None:
        urls = [peer_url(self._nodes[name])]
        if kind in (ChangeKind.ADD, ChangeKind.ADD_LEARNER):
            request = {"peerURLs": urls, "isLearner": kind is ChangeKind.ADD_LEARNER}
            await self._request(via, ADD, request, timeout_s=timeout_s)
            return
        listed = wire.messages(await self._request(via, MEMBERS, {}), "members")
        if not (ids := [wire.integer(entry, "ID") for entry in listed if entry.get("peerURLs") == urls]):
            raise Definite(f"{name} is not a member")
        await self._request(
            via, REMOVE if kind is ChangeKind.REMOVE else PROMOTE, {"ID": str(ids[0])}, timeout_s=timeout_s
        )

    async def readmit(self, name: str) -> Evidence:
        return await self._reconcile()

    async def empty(self, name: str) -> None:
        async with self._nodes[name].starting:
            await self._system.renew(self._nodes[name], [*self._nodes.values()])

    async def transfer(self, to: str) -> Evidence:
        deadline_ns = self._world.now() + int(PROGRESS_TIMEOUT_S * 1e9)
        requested, last_error = False, ""
        while self._world.now() < deadline_ns:
            try:
                leader = await self._leader()
                if leader.id == to:
                    return _transfer_evidence(leader, requested)
                requested = True
                await self._transfer_leadership(leader.id, to)
            except (Definite, Indefinite) as error:
                last_error = str(error)
            await self._world.sleep(POLL_INTERVAL_S)
        return Evidence(effective=False, reason=f"leadership was not transferred to {to}: {last_error}")

    async def verify_healed(self) -> Evidence:
        everyone = list(self._nodes)
        try:
            members = await self._members((await self._leader()).id)
        except (Definite, Indefinite) as error:
            return Evidence(effective=False, reason=f"no node returned the member list: {error}")
        voting = [member.node for member in members if not member.learner]
        mismatch = f"the members should be {', '.join(everyone)}, but they are {', '.join(voting)}"
        problem = None if voting == everyone else mismatch
        return Evidence(effective=problem is None, details={"members": voting}, reason=problem)

    def _desired_members(self) -> list[str]:
        removed = {name for names in self._removed.values() for name in names}
        return [name for name in self._nodes if name not in removed]

    async def _reconcile(self) -> Evidence:
        """Applies changes one at a time until the members are the desired ones. Raises ControlError."""
        self._progress_ns = voters_since_ns = self._world.now()
        last_voters: list[str] = []
        while True:
            members: list[Member] = []
            failure = None
            try:
                async with self._lock:
                    leader = (await self._leader()).id
                    members = await self._members(leader)
                    if not await self._make_next_change(leader, members):
                        return Evidence(effective=True, details={"members": [member.node for member in members]})
                self._progress_ns = self._world.now()
            except (Definite, Indefinite, ServerEnded) as error:
                failure = error
            voters = [member.node for member in members if not member.learner]
            if voters and voters != last_voters:
                voters_since_ns, last_voters = self._world.now(), voters
            if failure is not None and self._is_late(voters_since_ns):
                desired = ", ".join(self._desired_members())
                return Evidence(effective=False, reason=f"the members are not yet {desired}: {failure}")
            await self._world.sleep(POLL_INTERVAL_S)

    def _is_late(self, voters_since_ns: int) -> bool:
        """Returns True if no step has succeeded for too long, or the voters have stayed the same for too long."""
        now_ns = self._world.now()
        has_no_progress = now_ns - self._progress_ns >= PROGRESS_TIMEOUT_S * 1e9
        return has_no_progress or now_ns - voters_since_ns >= MAX_RECONCILE_S * 1e9

    async def _make_next_change(self, leader: str, members: Sequence[Member]) -> bool:
        """Returns False if there is nothing to change."""
        desired = self._desired_members()
        leaving = [member for member in members if member.node not in desired or member.id in self._must_remove]
        if all(member.learner for member in members if member not in leaving):  # etcd panics if no voter remains
            leaving = [member for member in leaving if member.learner]
        learners = [member for member in members if member.learner]
        missing = [name for name in desired if name not in {member.node for member in members}]
        if leaving:
            await self._remove_one(leader, leaving, members)
        elif learners:
            await self._start_and_promote(leader, learners[0])
        elif missing:
            await self._empty_and_add(leader, self._nodes[missing[0]], members)
        return bool(leaving or learners or missing)

    async def _remove_one(self, leader: str, leaving: Sequence[Member], members: Sequence[Member]) -> None:
        """Removes one member, the leader last.

        With two voters, the remaining one must lead first. Otherwise the leader might exit before replicating its own
        removal, and no election could ever succeed.
        """
        member = min(leaving, key=lambda member: member.node == leader)
        others = [other.node for other in members if not other.learner and other != member]
        if member.node == leader and len(others) == 1:
            await self._transfer_leadership(leader, others[0])
            return
        try:
            await self._request(leader, REMOVE, {"ID": str(member.id)})
        except Indefinite:
            self._must_remove.add(member.id)
            raise

    async def _empty_and_add(self, leader: str, node: Node, members: Sequence[Member]) -> None:
        """Deletes a node's data, and then adds it as a learner.

        The order matters. Once the learner exists, the end of another fault may start its server, which then
        acknowledges entries. etcd rightly panics if it loses those."""
        names = {node.name, *(member.node for member in members)}
        async with node.starting:  # a kill that ends now must not start the server on half-deleted data
            await self._system.renew(node, [other for other in self._nodes.values() if other.name in names])
        await self._request(leader, ADD, {"peerURLs": [peer_url(node)], "isLearner": True})

    async def _start_and_promote(self, leader: str, learner: Member) -> None:
        node = self._nodes[learner.node]
        if learner.id not in self._started:
            self._started.add(learner.id)
            async with node.starting:
                await self._system.start(node)
            self._progress_ns = self._world.now()
        if await self._system.status(self._world, node, timeout_s=REQUEST_TIMEOUT_S) is None:
            if await self._system.pid(node) is None:
                self._must_remove.add(learner.id)
            raise Definite(f"{node.name} does not respond yet")
        await self._request(leader, PROMOTE, {"ID": str(learner.id)})

    async def _transfer_leadership(self, leader: str, to: str) -> None:
        for member in await self._members(leader):
            if member.node == to:
                await self._request(leader, TRANSFER, {"targetID": str(member.id)}, timeout_s=TRANSFER_TIMEOUT_S)
                return
        raise Definite(f"{to} is not a member")

    async def _leader(self) -> Status:
        """Returns the status of the leader of the highest term. Raises Definite."""
        requests = {
            name: self._system.status(self._world, node, timeout_s=REQUEST_TIMEOUT_S)
            for name, node in self._nodes.items()
        }
        statuses = await gather(self._world, requests, name="members")
        responses = {name: status for name, status in statuses.items() if status is not None}
        leader = leader_of(responses)
        if leader is None:
            raise Definite("there is no leader")
        return responses[leader]

    async def _members(self, leader: str) -> list[Member]:
        """Returns the current members in node order. Raises Definite (no effect) or Indefinite (unknown outcome).

        A no-op delete goes through the log first, so that the list is not stale. It also makes the last removal
        durable: a sole member that forgot it would wait for its peer forever.
        """
        await self._request(leader, DELETE, {"key": wire.key(ABSENT_KEY)})
        listed = wire.messages(await self._request(leader, MEMBERS, {}), "members")
        by_url = {tuple(entry.get("peerURLs", ())): entry for entry in listed}
        return [
            Member(wire.integer(entry, "ID"), name, bool(entry.get("isLearner")))
            for name, node in self._nodes.items()
            if (entry := by_url.get((peer_url(node),))) is not None
        ]

    async def _request(
        self, name: str, path: str, request: Mapping[str, Any], *, timeout_s: float = REQUEST_TIMEOUT_S
    ) -> wire.Message:
        with closing(Requester(self._world, self._nodes[name], timeout_s=timeout_s)) as requester:
            return await requester.call(path, request)


def peer_url(node: Node) -> str:
    return f"http://{node.peer_address}"


def _transfer_evidence(leader: Status, requested: bool) -> Evidence:
    if not requested:
        return Evidence.refused(f"{leader.id} is already the leader")
    return Evidence(effective=True, details={"leader": leader.id, "term": leader.term})


class EtcdReplacements:
    """Replaces lost etcd nodes with empty ones of the same name. `membership` is shared with membership faults.

    A replacement gets a new member id, so the old data can be deleted as soon as the old member is removed."""

    def __init__(self, world: World, nodes: Sequence[Node], processes: Processes, membership: EtcdMembership) -> None:
        self._world = world
        self._nodes = {node.name: node for node in nodes}
        self._processes = processes
        self._membership = membership
        self._lost: dict[str, tuple[str, ...]] = {}
        self._empty: set[str] = set()
        """Nodes whose data has been deleted, at least in part."""

    async def lose(self, fault: str, names: Collection[str]) -> Evidence:
        lost = {name for others in self._lost.values() for name in others} | set(names)
        if 2 * len(lost) >= len(self._nodes):
            return Evidence.refused(f"{', '.join(sorted(lost))} would not be a minority")
        self._lost[fault] = tuple(names)
        start_ns = self._world.now()
        killed = await self._processes.kill(names)
        if not killed.effective:
            return killed
        timing = {IN_FORCE: round((self._world.now() - start_ns) / 1e9, 3)}  # the nodes are unavailable from here on
        removed = await self._membership.remove(fault, names)
        if not removed.effective:
            return Evidence(effective=False, details=removed.details, reason=removed.reason)  # it did kill them
        self._empty |= set(names)
        wiped = {name: await remove_data(self._nodes[name]) for name in names}
        left = [f"{name} still has {found['left']}" for name, found in wiped.items() if found["left"]]
        details = {**timing, "killed": killed.details, **removed.details, "wiped": wiped}
        return Evidence(effective=not left, details=details, reason="; ".join(left) or None)

    async def replace(self, fault: str, names: Collection[str]) -> Evidence:
        """Brings the lost nodes back. Nodes that still have data start first, since the quorum may need them."""
        if fault not in self._lost:
            return Evidence(effective=True)
        with suppress(ServerEnded):
            await self._processes.restart([name for name in names if name not in self._empty], prove=False)
        restored = await self._membership.restore(fault)
        if not restored.effective:
            return restored
        self._empty -= set(names)
        started = await self._processes.restart(names)
        if started.effective:
            self._lost.pop(fault, None)
        return Evidence(
            effective=started.effective, details={**started.details, **restored.details}, reason=started.reason
        )

    async def verify_healed(self) -> Evidence:
        return await self._membership.verify_healed()
