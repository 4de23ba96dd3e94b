"""Draws systems whose truth is known: a shape, workloads, a schedule, and at most one misbehaviour."""

from dataclasses import dataclass, replace
from random import Random

LIMIT_S = 20
WORK_LIMIT_S = 12
SHAPES = {
    "one node": {"n1": "server"},
    "symmetric": {"n1": "server", "n2": "server", "n3": "server"},
    "primary": {"n1": "server", "n2": "server", "n3": "server"},
    "tiers": {"n1": "server", "n2": "server", "db": "database"},
    "relay": {"n1": "server", "sink": "sink"},
    "workers": {"n1": "server", "db": "database", "worker": "worker"},
}
"""The role of each node. Clients connect to the servers."""
ASYNCHRONOUS = ("relay", "workers")
UPDATES = {
    "register": ("write", "cas"),
    "set": ("set_add",),
    "counter": ("counter_add",),
    "queue": ("enqueue",),
    "lock": ("acquire",),
}
READS = {"register": ("read",), "set": ("set_read",), "counter": ("counter_read",), "queue": ("dequeue", "drain")}


@dataclass(frozen=True)
class Fault:
    kind: str
    node: str
    at_s: float
    for_s: float


@dataclass(frozen=True)
class Misbehaviour:
    how: str
    """Requests "fail", "hang" or have "no effect"; or "work stops", a "replica stops", or the fault
    makes the nodes "forget to replicate" their last additions, which the "next restart" then deletes."""
    methods: tuple
    node: str | None
    keys: str
    """It affects "all" keys, the "old" ones that had data when it began, "one old" key, or the "new" ones."""
    after: int
    """It begins as the fault with this index is healed. The final restart follows the last one."""
    ends: str
    """It ends "in time", at the "next restart", or "never"."""
    seconds: float = 5


@dataclass(frozen=True)
class Case:
    seed: int
    shape: str
    workloads: tuple
    faults: tuple
    misbehaviour: Misbehaviour | None = None
    waits: bool = False
    """Whether each fault waits for the system, as in a search."""
    final_restart: bool = True
    concurrency: int = 6
    standby_error: str = "not-leader"
    standbys_read: bool = True
    ready_s: float = 0
    early_keys: int = 0
    """Updates fail until `ready_s`, once this many keys exist."""
    interrupted_s: float | None = None
    pauses_load: bool = False
    """Whether the load ends as the first fault is healed, so that only probes follow."""
    replicates_later: bool = False
    """Whether each node accepts additions alone, and serves reads from its own copy."""
    reconnect_s: float = 0
    """How long a connection takes after a restart. The clients then have a shorter timeout, as in a search."""
    has_episodes: bool = False
    """Whether each fault is an episode that waits for a failover."""

    @property
    def roles(self):
        return SHAPES[self.shape]

    @property
    def servers(self):
        return [node for node, role in self.roles.items() if role == "server"]


def draw(seed):
    rng = Random(seed)
    shape = rng.choice(list(SHAPES))
    if shape in ASYNCHRONOUS:
        workloads = ("set", "register") if shape == "workers" and rng.random() < 0.3 else ("set",)
    else:
        workloads = tuple(rng.sample(list(UPDATES), rng.choice([1, 1, 2])))
    faults, at_s = [], 6
    for _ in range(rng.choice([1, 1, 2, 3])):
        faults.append(Fault(rng.choice(["kill", "kill", "pause"]), rng.choice(list(SHAPES[shape])), at_s, 1))
        at_s += rng.choice([2, 5, 5, LIMIT_S + 15])
    final_restart = rng.random() < 0.6
    case = Case(
        seed,
        shape,
        workloads,
        tuple(faults),
        _misbehaviour(rng, shape, workloads, len(faults) + final_restart) if rng.random() < 0.85 else None,
        waits=rng.random() < 0.4,
        final_restart=final_restart,
        concurrency=rng.choice([4, 5, 6]),
        standby_error=rng.choice(["not-leader", "read-only"]),
        standbys_read=rng.random() < 0.5,
        ready_s=rng.choice([0, 0, 0, 9]),
        interrupted_s=rng.uniform(0, 6) if rng.random() < 0.03 else None,
        pauses_load=rng.random() < 0.15,
        early_keys=rng.choice([0, 1]),
    )
    if shape != "symmetric" or rng.random() >= 0.2:
        return replace(case, reconnect_s=rng.choice([0, 1])) if case.waits and not case.misbehaviour else case
    after, ends = rng.randrange(len(case.faults)), rng.choice(["next restart", "never"])
    misbehaviour = case.misbehaviour and Misbehaviour("forget to replicate", (), None, "all", after, ends)
    return replace(case, workloads=("set",), misbehaviour=misbehaviour, replicates_later=True)


def _misbehaviour(rng, shape, workloads, occasions):
    after, ends = rng.randrange(occasions), rng.choice(["in time", "next restart", "never", "never"])
    if shape in ASYNCHRONOUS and rng.random() < 0.25:
        return Misbehaviour("work stops", (), None, "all", after, ends, rng.uniform(1, WORK_LIMIT_S - 3))
    seconds = rng.uniform(1, LIMIT_S - 4)
    if shape == "primary" and rng.random() < 0.2:
        return Misbehaviour("replica stops", (), None, "all", after, ends, seconds)
    workload = rng.choice(workloads)
    updates, reads = UPDATES[workload], READS.get(workload, ())
    how = rng.choice(["fail", "fail", "hang", "no effect"] if reads else ["fail", "hang"])
    if how == "no effect":
        return Misbehaviour(how, updates, None, "all", after, "never")
    everything = tuple(method for each in workloads for method in (*UPDATES[each], *READS.get(each, ())))
    methods = rng.choice([everything, updates, updates[-1:], reads or updates])
    # Of a standby, the rule requires only that it answers.
    node = "n1" if shape in ("symmetric", "tiers") and rng.random() < 0.5 else None
    keys = rng.choice(["all", "all", "all", "old", "one old", "new"]) if reads else "all"
    return Misbehaviour(how, methods, node, keys, after, ends, seconds)
