"""Generated systems that lose data, for which the fault to blame is known. Their other faults are innocent."""

from dataclasses import dataclass
from random import Random

from raftstorm.harness.plugins.system import Definite, Response
from tests.harness.run.generated.cases import SHAPES, Case, Fault
from tests.harness.run.generated.running import run_case
from tests.harness.run.generated.system import WORKLOAD_OF_PREFIX, System

HOWS = ("forgets", "drops", "race", "hidden", "repeats", "refuses")
RACE_S = 0.15


@dataclass(frozen=True)
class Bug:
    how: str
    """At its fault, the system "forgets" all data, or "drops" the last update of each key. Such a loss may stay
    "hidden" until the next restart. A "race" loses one of two overlapping additions, and needs no fault. It
    "repeats" the next addition after its fault, or "refuses" it although it has applied it."""
    workload: str
    fault: int
    """The position of the guilty fault. A race happens soon after that one, and by chance."""

    @property
    def guilty(self):
        return None if self.how == "race" else f"f{self.fault + 1}"

    @property
    def shows_at_once(self):
        return self.how in ("forgets", "drops")


def draw_damaged(seed):
    """Returns a case with one or two bugs, each in a workload of its own."""
    rng = Random(seed)
    shape = rng.choice(["one node", "symmetric", "primary", "tiers"])
    faults, at_s = [], 3
    for _ in range(rng.choice([2, 3, 4])):
        faults.append(Fault(rng.choice(["kill", "kill", "pause", "partition"]), rng.choice([*SHAPES[shape]]), at_s, 1))
        at_s += rng.choice([2, 4, 7])
    if shape == "one node":
        faults = [Fault("pause" if each.kind == "partition" else each.kind, "n1", each.at_s, 1) for each in faults]
    workloads = rng.sample(["register", "set", "counter"], rng.choice([1, 1, 2]))
    bugs = [
        Bug(rng.choice(HOWS[: {"register": 2, "set": 4}.get(workload)]), workload, rng.randrange(len(faults)))
        for workload in workloads
    ]
    return Case(seed, shape, tuple(workloads), tuple(faults)), bugs


class DamagedSystem(System):
    bugs = ()

    def __init__(self, case, world):
        super().__init__(case, world)
        self.hidden, self.pending, self.adding, self.has_raced = [], {}, set(), set()
        self.updates = {}
        """For each key its last update, which for a register is the value that it replaced."""

    def connect(self, world, node, *, timeout_s, session):
        connection = super().connect(world, node, timeout_s=timeout_s, session=session)
        for name in ("write", "set_add", "counter_add"):
            setattr(connection, name, self._recorded(name, getattr(connection, name)))
        return connection

    def _recorded(self, name, method):
        async def update(key, value):
            if await self._loses_race(key):
                return Response()
            before = self.data.get(key)
            response = await method(key, value)
            self.updates[key] = before if name == "write" else value
            how = self.pending.pop(key, None)
            if how == "refuses":
                raise Definite("internal: 500")
            if how == "repeats":
                self.data[key] += value
            return response

        return update

    async def _loses_race(self, key):
        races = [bug for bug in self._bugs_of(key) if bug.how == "race" and bug not in self.has_raced]
        if not races or len(self.fault_times_s) <= races[0].fault or self.down or self.paused:
            return False
        if key in self.adding:
            self.has_raced.add(races[0])
            return True
        self.adding.add(key)
        await self.world.sleep(RACE_S)
        self.adding.discard(key)
        return False

    def _bugs_of(self, key):
        return [bug for bug in self.bugs if bug.workload == WORKLOAD_OF_PREFIX[key.rstrip("0123456789")]]

    def _undo(self, key, update):
        if isinstance(self.data[key], list):
            self.data[key].remove(update)
        else:
            self.data[key] = self.data[key] - update if key.startswith("counter") else update

    def begin(self, affected, names):
        while affected is self.down and self.hidden:
            self._undo(*self.hidden.pop())
        for key in [*self.updates]:
            for how in (bug.how for bug in self._bugs_of(key) if bug.fault == len(self.fault_times_s)):
                if how == "forgets":
                    del self.data[key]
                elif how == "drops":
                    self._undo(key, self.updates[key])
                elif how == "hidden":
                    self.hidden.append((key, self.updates[key]))
                elif how != "race":
                    self.pending[key] = how
        return super().begin(affected, names)


def run_damaged(seed):
    """Long-lived keys are overwritten many times, and read wrongly many times."""
    case, bugs = draw_damaged(seed)
    system = type("System", (DamagedSystem,), {"bugs": bugs})
    return bugs, run_case(case, system, explain=True, ops_per_key=Random(seed).choice([60, 600])).verdict
