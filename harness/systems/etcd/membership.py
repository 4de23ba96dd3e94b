"""Membership of etcd, changed by its own calls to whichever node leads.

A member that was removed never comes back. Its server ends when it learns of that, and its data become worthless. A
node that comes back is a new member, with a new id and an empty disk: it joins as a learner, which counts for no
quorum, catches up, and is promoted.

    a member that is not wanted        removed
    a learner                          started from an empty disk; promoted, once it answers and has caught up
    a wanted node that is not a member added as a learner, of which there may be one at a time

The members are read again before every change, so lost answers do not matter. But a removal with an unknown outcome
could still happen at any later time. So it is completed, and the node comes back as a new member.

A joining server asks the others for the members and takes the first answer. The node that answers may not know the new
member yet, and then the server ends. Or it may not know that the node had left before: then the server takes the old
member's id, and ends when it learns that this one was removed. Neither is started again: the node joins anew, as the
next member.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple, Protocol

from raftstorm.harness.errors import ServerEnded
from raftstorm.harness.node import Node
from raftstorm.harness.node.capabilities import Evidence
from raftstorm.harness.system import Definite, Indefinite, Status
from raftstorm.harness.systems.etcd import wire
from raftstorm.harness.systems.etcd.calls import Calls
from raftstorm.harness.systems.etcd.keys import DELETE
from raftstorm.harness.systems.etcd.status import MEMBERS
from raftstorm.harness.world import World
from raftstorm.harness.world.gather import gather
from raftstorm.harness.world.sync import Lock

ADD: Final = "/v3/cluster/member/add"
REMOVE: Final = "/v3/cluster/member/remove"
PROMOTE: Final = "/v3/cluster/member/promote"
HAND_OVER: Final = "/v3/maintenance/transfer-leadership"
NOTHING: Final = "nothing"
"""A key that never exists."""
ASK_S: Final = 1.0
HAND_OVER_S: Final = 2.0
"""A leader gives up after one second, and never reports that a transfer has failed."""
PATIENCE_S: Final = 8.0
"""Counted from the last change: it may take two elections."""
MOST_S: Final = 60.0
"""As long as there are no other voters: members that end as soon as they have joined are replaced each time."""
ASK_AGAIN_S: Final = 0.1


class Member(NamedTuple):
    id: int
    node: str
    learner: bool


class Newcomers(Protocol):
    """What the system must do to make a new member of a node. All methods except `status` raise ControlError."""

    async def renew(self, node: Node, members: Sequence[Node]) -> None:
        """Ends the node's server and empties its disk. On its next start it joins these members, and is one of them."""

    async def start(self, node: Node) -> int: ...
    async def pid(self, node: Node) -> int | None: ...
    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None: ...


class EtcdMembership:
    """Several faults may take out nodes: those that no fault has taken out are members."""

    leavers_end: Final = True

    def __init__(self, world: World, nodes: Sequence[Node], system: Newcomers) -> None:
        self._world = world
        self._nodes = {node.name: node for node in nodes}
        self._system = system
        self._out: dict[str, tuple[str, ...]] = {}
        self._doomed: set[int] = set()
        """Members that have to be removed, wherever they are."""
        self._renewed: dict[str, int] = {}
        """Node -> its new member."""
        self._turn = Lock(world)
        self._acted_ns = 0
        """When something was last done. On a busy machine a server's start alone may take all of a fixed time."""

    async def remove(self, fault: str, names: Collection[str]) -> Evidence:
        self._out[fault] = tuple(names)
        if not self._wanted():
            return Evidence(effective=False, trouble="no member would be left")
        return await self._make_it_so()

    async def restore(self, fault: str) -> Evidence:
        self._out.pop(fault, None)
        return await self._make_it_so() if self._wanted() else Evidence(effective=True)

    async def transfer(self, to: str) -> Evidence:
        last_ns = self._patience()
        asked, trouble = False, ""
        while self._world.now() < last_ns:
            try:
                leader = await self._leader()
                if leader.id == to:
                    return _handed_over(leader, asked)
                asked = True
                await self._hand_over(leader.id, to)
            except (Definite, Indefinite) as error:
                trouble = str(error)
            await self._world.sleep(ASK_AGAIN_S)
        return Evidence(effective=False, trouble=f"nobody handed over to {to}: {trouble}")

    async def verify_healed(self) -> Evidence:
        everyone = list(self._nodes)
        try:
            members = await self._members((await self._leader()).id)
        except (Definite, Indefinite) as error:
            return Evidence(effective=False, trouble=f"no node reports the members: {error}")
        voting = [member.node for member in members if not member.learner]
        wrong = None if voting == everyone else f"the members are {voting}, not {everyone}"
        return Evidence(effective=wrong is None, details={"members": voting}, trouble=wrong)

    def _wanted(self) -> list[str]:
        """The nodes that should be members."""
        out = {name for names in self._out.values() for name in names}
        return [name for name in self._nodes if name not in out]

    def _patience(self) -> int:
        """The deadline of a change that begins now."""
        return self._world.now() + int(PATIENCE_S * 1e9)

    async def _make_it_so(self) -> Evidence:
        """One change after another. Raises ControlError."""
        since_ns, before = self._world.now(), list[str]()
        self._acted_ns = since_ns
        while True:
            async with self._turn:
                members, changed, trouble = await self._step()
            if not changed and not trouble:
                return Evidence(effective=True, details={"members": [member.node for member in members]})
            if changed:
                self._acted_ns = self._world.now()
            if (voting := [member.node for member in members if not member.learner]) not in ([], before):
                since_ns, before = self._world.now(), voting
            if not changed and self._is_late(since_ns):
                return Evidence(effective=False, trouble=f"the members are not yet {self._wanted()}: {trouble}")
            await self._world.sleep(ASK_AGAIN_S)

    def _is_late(self, since_ns: int) -> bool:
        now_ns = self._world.now()
        return now_ns - self._acted_ns >= PATIENCE_S * 1e9 or now_ns - since_ns >= MOST_S * 1e9

    async def _step(self) -> tuple[list[Member], bool, str]:
        """The members; whether something was done to change them; and what still prevents the wanted membership."""
        members: list[Member] = []
        try:
            leader = (await self._leader()).id
            members = await self._members(leader)
            return members, await self._change(leader, members), ""
        except (Definite, Indefinite, ServerEnded) as error:
            return members, False, str(error)

    async def _change(self, leader: str, members: Sequence[Member]) -> bool:
        """Whether there was anything to do. The last voter stays until there is another: if only learners are left,
        etcd panics and never recovers."""
        wanted = self._wanted()
        leaving = [member for member in members if member.node not in wanted or member.id in self._doomed]
        if not any(not member.learner for member in members if member not in leaving):
            leaving = [member for member in leaving if member.learner]
        learners = [member for member in members if member.learner]
        missing = [name for name in wanted if name not in {member.node for member in members}]
        if leaving:
            await self._take_out(leader, leaving, members)
        elif learners:
            await self._take_in(leader, learners[0], members)
        elif missing:
            await self._ask(leader, ADD, {"peerURLs": [peer_url(self._nodes[missing[0]])], "isLearner": True})
        return bool(leaving or learners or missing)

    async def _take_out(self, leader: str, leaving: Sequence[Member], members: Sequence[Member]) -> None:
        """One of them, the leader last. Of two members the one that stays has to lead: if the other one ended before it
        had passed on its own removal, nobody would ever be elected again."""
        member = min(leaving, key=lambda member: member.node == leader)
        others = [other.node for other in members if not other.learner and other != member]
        if member.node == leader and len(others) == 1:
            await self._hand_over(leader, others[0])
            return
        try:
            await self._ask(leader, REMOVE, {"ID": str(member.id)})
        except Indefinite:
            self._doomed.add(member.id)
            raise

    async def _take_in(self, leader: str, learner: Member, members: Sequence[Member]) -> None:
        node = self._nodes[learner.node]
        if self._renewed.get(node.name) != learner.id:
            await self._system.renew(node, [self._nodes[member.node] for member in members])
            self._renewed[node.name] = learner.id
            await self._system.start(node)
            self._acted_ns = self._world.now()
        if await self._system.status(self._world, node, timeout_s=ASK_S) is None:
            if await self._system.pid(node) is None:
                self._doomed.add(learner.id)
            raise Definite(f"{node.name} does not answer yet")
        await self._ask(leader, PROMOTE, {"ID": str(learner.id)})

    async def _hand_over(self, leader: str, to: str) -> None:
        """Raises Definite, Indefinite."""
        for member in await self._members(leader):
            if member.node == to:
                await self._ask(leader, HAND_OVER, {"targetID": str(member.id)}, timeout_s=HAND_OVER_S)
                return
        raise Definite(f"{to} is not a member")

    async def _leader(self) -> Status:
        """The node that leads in the highest term. Raises Definite."""
        asking = {name: self._system.status(self._world, node, timeout_s=ASK_S) for name, node in self._nodes.items()}
        statuses = (await gather(self._world, asking, name="members")).values()
        leading = [status for status in statuses if status is not None and status.role == "leader"]
        if not leading:
            raise Definite("nobody leads")
        return max(leading, key=lambda status: status.term)

    async def _members(self, leader: str) -> list[Member]:
        """In the order of the nodes. A node reports what it has applied, which may be old. So it is first asked to
        delete a key that does not exist: that goes through the log, so the node has then applied everything before it.
        It also makes the last removal durable: a sole member that forgot it would wait for the other one forever.
        Raises Definite, Indefinite."""
        await self._ask(leader, DELETE, {"key": wire.key(NOTHING)})
        told = wire.several(await self._ask(leader, MEMBERS, {}), "members")
        at = {tuple(one.get("peerURLs", ())): one for one in told}
        return [
            Member(wire.whole(one, "ID"), name, bool(one.get("isLearner")))
            for name, node in self._nodes.items()
            if (one := at.get((peer_url(node),))) is not None
        ]

    async def _ask(self, name: str, path: str, request: Mapping[str, Any], *, timeout_s: float = ASK_S) -> wire.Message:
        """Raises Definite, Indefinite."""
        calls = Calls(self._world, self._nodes[name], timeout_s=timeout_s)
        try:
            return await calls.call(path, request)
        finally:
            calls.close()


def peer_url(node: Node) -> str:
    """The URL by which members know each other."""
    return f"http://{node.peer_address}"


def _handed_over(leader: Status, asked: bool) -> Evidence:
    if not asked:
        return Evidence(effective=False, trouble=f"{leader.id} leads already")
    return Evidence(effective=True, details={"leader": leader.id, "term": leader.term})
