"""What a client does with sessions and exceptions neither invents a violation nor hides one."""

from itertools import count

import pytest

from raftstorm.harness.plugins.system import Refused, Response
from tests.harness.run.generated.cases import Case, Fault, Misbehaviour
from tests.harness.run.generated.running import run_case
from tests.harness.run.generated.system import Session, System

pytestmark = pytest.mark.heavy


def system_of(session_class, base=System):
    def connect(self, world, node, *, timeout_s, session) -> session_class:
        return session_class(self, node.name, timeout_s, session)

    return type("Own", (base,), {"connect": connect})


class Numbered(Session):
    """Like Raft's sessions, the server answers a known name and number with the first result."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.numbers = count()

    async def once(self, update):
        request = self.session, next(self.numbers)
        await self.request("acquire", None)
        if request not in self.data:
            self.data[request] = update()
        if isinstance(self.data[request], str):
            raise Refused(self.data[request])
        return self.data[request]

    def holder(self, token):
        return token

    async def acquire(self, key):
        def take():
            if key in self.data:
                return "held"
            self.data[key] = self.holder(self.system.index)
            return Response(value=self.system.index)

        return await self.once(take)

    async def release(self, key, token):
        def free():
            return self.data.pop(key) and Response() if self.data.get(key) == self.holder(token) else "not-held"

        return await self.once(free)


class OwnedByName(Numbered):
    def holder(self, token):
        return self.session, token


class MovesLeader(System):
    keeps_locks = True

    async def work(self):
        for node in ("n2", "n3", "n1"):
            await self.world.sleep(2)
            self.primary = node
            for key in [] if self.keeps_locks else [key for key in self.data if isinstance(key, str)]:
                del self.data[key]


class ForgetsLocks(MovesLeader):
    keeps_locks = False


@pytest.mark.parametrize("session", [Numbered, OwnedByName])
@pytest.mark.parametrize(("system", "verdict"), [(MovesLeader, "valid"), (ForgetsLocks, "invalid")])
def test_a_lock_service_is_judged_rightly_across_failovers(session, system, verdict):
    for seed in range(3):
        case = Case(seed, "primary", ("lock",), (), final_restart=False)
        assert run_case(case, system_of(session, system), rate=60, nemesis=()).verdict["verdict"] == verdict, seed


@pytest.mark.parametrize("when", ["a node is down", "it is a cas"])
@pytest.mark.parametrize("shape", ["one node", "symmetric"])
def test_a_client_that_often_raises_still_shows_a_later_loss(shape, when):
    class Raises(Session):
        async def request(self, method, key):
            if self.node in self.system.down if when == "a node is down" else method == "cas":
                await self.system.world.sleep(0.002)
                raise KeyError("value")
            return await super().request(method, key)

    drops = Misbehaviour("no effect", ("write",), None, "all", 0, "never")
    case = Case(
        1,
        shape,
        ("register",),
        (Fault("kill", "n1", *((2, 3) if when == "a node is down" else (7, 1))),),
        drops,
        final_restart=False,
    )
    verdict = run_case(case, system_of(Raises), rate=150).verdict
    [raised] = next(each["details"]["exceptions"] for each in verdict["checkers"] if "exceptions" in each["details"])
    assert (verdict["verdict"], raised["count"] > 100) == ("invalid", True)
