"""Generates replicated logs of which one follower may end up stuck, and compares each verdict with what it really did.

python -m tests.audit.replicas FIRST_SEED COUNT
"""

import sys
from collections import Counter
from dataclasses import dataclass
from itertools import combinations
from random import Random

from raftstorm.harness.plugins.system import Status
from tests.audit.restarts import outcomes
from tests.harness.run.generated.cases import Case, Fault
from tests.harness.run.generated.running import run_case
from tests.harness.run.generated.system import READ_METHODS, Session, System

FIELDS = ("term", "leader", "commit", "applied", "vote", "last_index", "last_term", "hash")
SUBSETS = [subset for size in range(len(FIELDS), -1, -1) for subset in combinations(FIELDS, size)]
FATES = ("correct", "correct", "correct", "stuck", "stuck", "empty", "ahead")
FOLLOWERS = ("prompt", "late", "delayed", "offset")


@dataclass(frozen=True)
class Replicas:
    seed: int
    fate: str = "correct"
    """After its fault, n3 is "stuck" `entries` behind, "empty", or that far "ahead" of a leader that went back."""
    entries: int = 1
    followers: str = "prompt"
    """Correct ones may learn a commit only with the next append, apply it after 2 s, or count from another number."""
    fields: tuple = FIELDS
    is_idle: bool = True
    """Whether the load ends before the fault does."""
    final_restart: bool = False
    """It repairs n3, unless that `breaks_in_restart`."""
    breaks_in_restart: bool = False
    snapshot_after: int | None = None
    """So many further entries repair n3."""
    workload: str = "register"


def draw(seed):
    rng = Random(seed)
    restarts, is_idle = rng.random() < 0.5, rng.random() < 0.7
    workload = rng.choice(["register", "register", "set", "counter", "queue", "lock"])
    return Replicas(
        *(seed, rng.choice(FATES), rng.choice([1, 2, 3, rng.randint(1, 100)]), rng.choice(FOLLOWERS)),
        fields=SUBSETS[seed % len(SUBSETS)],
        is_idle=is_idle,
        final_restart=restarts,
        breaks_in_restart=restarts and rng.random() < 0.5,
        snapshot_after=rng.choice([None, 4]) if is_idle and workload != "queue" else None,  # draining writes
        workload=workload,
    )


class LogSession(Session):
    async def request(self, method, key):
        has_effect = await super().request(method, key)
        if method not in (*READ_METHODS, "drain"):
            self.system.log.append(self.system.now_s)
        return has_effect


class Log(System):
    """Every request is served from the leader's data, so only the polls can show what became of n3."""

    recovery_timeout_s = 6

    def __init__(self, case, world, replicas):
        super().__init__(case, world)
        self.replicas, self.log, self.stuck_at, self.broke_at = replicas, [-9] * 1000, None, 0

    def connect(self, world, node, *, timeout_s, session) -> LogSession:
        return LogSession(self, node.name, timeout_s, session)

    def applied(self, node):
        last, repair = len(self.log), self.replicas.snapshot_after
        if node == "n3" and self.stuck_at is not None and not (repair and last >= self.broke_at + repair):
            return self.stuck_at
        delayed = sum(time_s > self.now_s - 2 for time_s in self.log[-200:])
        lag = {"prompt": 0, "late": 1, "delayed": delayed, "offset": 500}[self.replicas.followers]
        return last if node == "n1" else last - lag

    async def status(self, world, node, *, timeout_s):
        if node.name in self.down:
            return None
        index = self.applied(node.name)
        values = dict(zip(FIELDS, (1, "n1", index, index, "n1", index, 1, index), strict=True))
        role = "leader" if node.name == "n1" else "follower"
        return Status(id=node.name, role=role, **{name: values[name] for name in self.replicas.fields})

    async def restart(self, names, **_):
        if self.down:
            self.stuck_at = None
            if (len(self.down) > 1) == self.replicas.breaks_in_restart:
                self.break_replica()
        return await super().restart(names)

    def break_replica(self):
        fate, entries, own = self.replicas.fate, self.replicas.entries, self.applied("n3")
        self.stuck_at = {"correct": None, "stuck": own - entries, "empty": 0, "ahead": own}[fate]
        if fate == "ahead":
            del self.log[-entries:]
        self.broke_at = len(self.log)


def run(replicas, **options):
    case = Case(
        *(replicas.seed, "symmetric", (replicas.workload,), (Fault("kill", "n3", 3, 1),)),
        final_restart=replicas.final_restart,
        pauses_load=replicas.is_idle,
        concurrency=3,
    )
    return run_case(case, lambda case, world: Log(case, world, replicas), **options)


def mistake(replicas):
    """Returns the truth, and what is wrong with the verdict, if anything."""
    verdict = run(replicas).verdict
    truth, right = replicas.fate, ("valid", "held") if replicas.fate == "correct" else ("invalid", "violated")
    if not {"applied", "commit"} & {*replicas.fields}:
        truth, right = "not reported", ("valid", "not checked")
    found, blamed = outcomes(verdict, "replication"), {each["details"].get("node") for each in verdict["anomalies"]}
    return truth, None if found == right and blamed <= {"n3"} else (*found, *sorted(map(str, blamed)))


if __name__ == "__main__":
    first, count = map(int, sys.argv[1:])
    tally = Counter()
    for replicas in map(draw, range(first, first + count)):
        truth, wrong = mistake(replicas)
        tally[truth, f"WRONG {wrong}" if wrong else "right"] += 1
        if wrong:
            print(replicas, wrong, flush=True)
    for (truth, name), cases in sorted(tally.items()):
        print(f"{cases:5} {truth}: {name}")
    sys.exit(any(name != "right" for _, name in tally))
