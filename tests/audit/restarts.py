"""Generates stores that may lose data in the final restart, and compares each verdict with what the store really did.

python -m tests.audit.restarts FIRST_SEED COUNT
"""

import sys
from collections import Counter
from dataclasses import dataclass
from itertools import pairwise, product
from math import inf
from random import Random

from msgspec.structs import replace

from raftstorm.checkers.isolation_levels import WEAKER_LEVELS, implies
from raftstorm.harness.plugins.system import Indefinite, Refused, Response
from tests.harness.run.generated.cases import WORK_LIMIT_S, Case
from tests.harness.run.generated.running import run_case
from tests.harness.run.generated.system import Session, System

GRADED = ("append", "rw-register", "bank", "claims")
OTHERS = ("register", "follower-reads", "set", "counter", "queue", "stream")
MODES = ("linearizable", "sequential", "stale", "eventual")
SUBJECTS = [
    *((workload, level, "linearizable") for level, workload in product(WEAKER_LEVELS, GRADED)),
    *((workload, "serializable", mode) for workload, mode in product(("bank", "claims"), MODES[2:])),
    *((workload, None, mode) for workload, mode in product(("bank", "claims", *OTHERS), MODES)),
]
INDEX = "the log index"
LOSSES = ("nothing", "nothing", "nothing", "everything", "half", "the last update", "one key")


@dataclass(frozen=True)
class Restart:
    seed: int
    workload: str
    level: str | None
    mode: str
    loses: str = "nothing"
    old_for_s: float = 0
    """For so long after the restart, reads get a snapshot from the middle of the run."""
    lag_s: float = 0
    """Reads always get a snapshot of this age."""
    indeterminate: float = 0
    """The share of updates whose response is lost. Half of those take effect."""
    shape: str = "one node"
    only_mode: bool = False
    """Whether the store has no linearizable reads beside those of `mode`."""

    @property
    def allows_old_reads(self):
        if self.mode != "linearizable":
            return self.mode != "sequential" and self.workload != "queue"
        return self.level is not None and not implies(self.level, "strong-session-read-uncommitted")


def draw(seed):
    rng = Random(seed)
    workload, level, mode = SUBJECTS[seed % len(SUBJECTS)]
    is_stale, only_mode = (
        Restart(seed, workload, level, mode).allows_old_reads,
        rng.random() < 0.5 or mode == "eventual",
    )
    return Restart(
        *(seed, workload, level, mode, rng.choice(LOSSES)),
        old_for_s=rng.choice([0, 1, WORK_LIMIT_S - 2]) * is_stale,
        lag_s=rng.choice([0, 0, 0.3]) * is_stale,
        indeterminate=rng.choice([0, 0.04]),
        shape=rng.choice(["one node", "symmetric"]),
        only_mode=only_mode,
    )


class StoreSession(Session):
    async def view(self, mode=None):
        await self.request("read", None)
        return self.system.snapshot(mode)

    async def update(self, change):
        """Applies a function to a copy of the newest state, which it may refuse."""
        await self.request("write", None)
        store, data = self.system, dict(self.system.versions[-1].data)
        result, draw = change(data), store.rng.random() / (store.restart_case.indeterminate or 1e-9)
        if draw > 0.5:
            is_write = draw > 1 and data != store.versions[-1].data
            store.index += 1
            store.versions.append(Version(data | {INDEX: store.index}, store.now_s, is_acknowledged=is_write))
        if draw <= 1:
            raise Indefinite("timeout")
        return replace(result or Response(), log_index=store.position(store.versions[-1].data))

    async def transact(self, steps):
        def change(data):
            for f, key, value in steps:
                if f == "at-least" and data.get(key, 0) < value:
                    raise Refused("condition-failed")
                if f in ("w", "add", "append"):
                    old = data.get(key)
                    data[key] = value if f == "w" else (old or 0) + value if f == "add" else [*(old or ()), value]
                yield [f, key, data.get(key) if f == "r" else value]

        if all(f == "r" for f, _, _ in steps):
            return Response(value=[*change(await self.view())])
        return await self.update(lambda data: Response(value=[*change(data)]))

    async def read_together(self, keys, *, mode, **_):
        return Response(value=[*map((await self.view(mode)).get, keys)])

    async def read(self, key, *, mode, **_):
        data = await self.view(mode)
        return Response(value=data.get(key), log_index=self.system.position(data))

    async def write(self, key, value):
        return await self.update(lambda data: data.update({key: value}))

    async def cas(self, key, expected, new):
        def change(data):
            if data.get(key) != expected:
                return Response(value=data.get(key), matched=False)
            return data.update({key: new})

        return await self.update(change)

    async def claim(self, key, owner):
        return await self.cas(key, None, owner)

    async def owners(self, key, *, mode, **_):
        response = await self.read(key, mode=mode)
        return replace(response, value=[*filter(None, [response.value])])

    async def set_add(self, key, element, **_):
        def change(data):
            data[key] = [*dict.fromkeys([*data.get(key, ()), element])]

        return await self.update(change)

    async def set_read(self, key, *, mode, **_):
        return Response(value=(await self.view(mode)).get(key, []))

    enqueue, publish, published = set_add, set_add, set_read

    async def counter_add(self, key, amount):
        return await self.update(lambda data: data.update({key: data.get(key, 0) + amount}))

    async def counter_read(self, key, *, mode, **_):
        return Response(value=(await self.view(mode)).get(key, 0))

    async def take(self, key, count):
        await self.request("dequeue", None)
        store = self.system
        elements = store.versions[-1].data.get(key, [])
        store.versions[-1].data = store.versions[-1].data | {key: elements[count:]}
        for version in store.versions:  # only enqueues can be lost
            version.data = version.data | {key: [e for e in version.data.get(key, ()) if e not in elements[:count]]}
        return elements[:count]

    async def dequeue(self, key):
        return Response(value=next(iter(await self.take(key, 1)), None))

    async def drain(self, key):
        return Response(value=await self.take(key, 10**6))


@dataclass
class Version:
    data: dict
    time_s: float
    is_acknowledged: bool = True


class Store(System):
    """A serial store that keeps all its versions. `lost` has the keys whose acknowledged state the restart changed."""

    session_class = StoreSession

    def __init__(self, case, world, restart_case):
        super().__init__(case, world)
        self.restart_case, self.rng, self.isolation = restart_case, Random(case.seed), restart_case.level
        self.read_modes = (restart_case.mode,) if restart_case.only_mode else MODES
        self.versions, self.lost, self.old, self.old_until_s = [Version({}, -inf)], None, None, 0

    def connect(self, world, node, *, timeout_s, session) -> StoreSession:
        return self.session_class(self, node.name, timeout_s, session)

    def position(self, data):
        return data.get(INDEX, 0) if self.restart_case.workload in ("claims", *OTHERS[:2]) else None

    def snapshot(self, mode):
        if mode == "linearizable" and self.restart_case.mode != mode:
            return self.versions[-1].data
        if self.now_s < self.old_until_s:
            return self.old
        return next(each.data for each in self.versions[::-1] if each.time_s <= self.now_s - self.restart_case.lag_s)

    async def kill(self, names):
        versions, loses, before = self.versions, self.restart_case.loses, self.versions[-1].data
        last = max(number for number, each in enumerate(versions) if each.is_acknowledged)
        acknowledged = {
            key
            for old, new in pairwise(versions)
            for key in new.data
            if key != INDEX
            and new.is_acknowledged
            and new.data[key]
            and new.data[key] != old.data.get(key)
            and before[key]
        }
        del versions[{"everything": 1, "half": last // 2, "the last update": last}.get(loses, len(versions)) :]
        if loses == "one key":
            victim = self.rng.choice(sorted(acknowledged))
            for version in versions:
                version.data = {key: value for key, value in version.data.items() if key != victim}
        self.lost = {key for key in acknowledged if versions[-1].data.get(key) != before[key]}
        self.old, self.old_until_s = versions[len(versions) // 2].data, self.now_s + self.restart_case.old_for_s
        return await super().kill(names)


def run(restart, store=Store, **options):
    case = Case(restart.seed, restart.shape, (restart.workload,), faults=(), concurrency=3)
    options = {"nemesis": (), "guarantee": restart.level, "time_limit": 3, "rate": 50, **options}
    read_mode = None if restart.mode == "linearizable" and restart.workload != "follower-reads" else restart.mode
    return run_case(case, lambda case, world: store(case, world, restart), read_mode=read_mode, **options)


def outcomes(verdict, *promises):
    by_name = {each["name"]: each["outcome"] for each in verdict["promises"]}
    return verdict["verdict"], *(by_name[name] for name in promises)


def mistake(restart):
    """Returns the truth, and what is wrong with the verdict, if anything."""
    outcome = run(restart)
    verdict, is_lost = outcome.verdict, bool(outcome.system.lost)
    found = outcomes(verdict, "durability", restart.workload)
    right = ("invalid", "violated", "violated") if is_lost else ("valid", "held", "held")
    texts = [each["text"] for each in verdict["anomalies"]] + [each["reason"] for each in verdict["promises"][:2]]
    return "lost" if is_lost else "kept", None if found == right else (found, texts[:2])


if __name__ == "__main__":
    first, count = map(int, sys.argv[1:])
    tally = Counter()
    for restart in map(draw, range(first, first + count)):
        truth, wrong = mistake(restart)
        tally[truth, "right" if wrong is None else f"WRONG {wrong[0]}"] += 1
        if wrong:
            print(restart, truth, wrong, sep="\n    ", flush=True)
    for (truth, name), cases in sorted(tally.items()):
        print(f"{cases:5} {truth}: {name}")
    sys.exit(any(name != "right" for _, name in tally))
