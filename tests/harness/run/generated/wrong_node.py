"""Any node, after any kind of fault or none, wrongly serves one kind of operation for five seconds.

python -m tests.harness.run.generated.wrong_node FIRST_SEED COUNT
"""

import sys
from collections import Counter
from copy import deepcopy
from functools import partial
from random import Random

from tests.harness.run.generated.cases import READS, UPDATES, Case, Fault
from tests.harness.run.generated.running import run_case
from tests.harness.run.generated.system import READ_METHODS, Session, System

HEALED_S = 10
WRONG_S = 5


class WrongSession(Session):
    async def request(self, method, key):
        system = self.system
        self.data = system.data
        if (self.node, method) != system.wrong or not 0 <= system.now_s - system.from_s < WRONG_S:
            return await super().request(method, key)
        await system.world.sleep(0.002)
        self.data = {} if method in READ_METHODS else deepcopy(system.data)
        system.copies.append((deepcopy(system.data), self.data, key, system.world.now()))
        return True


class WrongNode(System):
    """Even as a standby, the node acknowledges updates and drops them, or reads from an empty store."""

    def __init__(self, case, world, wrong, from_s):
        super().__init__(case, world)
        self.wrong, self.from_s, self.copies = wrong, from_s, []

    def connect(self, world, node, *, timeout_s, session):
        return WrongSession(self, node.name, timeout_s, session)


def is_overwritten(outcome, method, key, time_ns):
    """A correct system gives the same history if a write follows a dropped update before anything else sees its key."""
    later = (op for op in outcome.history.operations if op.key == key and op.invoke.time > time_ns)
    following = next((op.f for op in later if op.outcome.value == "ok"), None)
    return method not in READ_METHODS and following == "write"


def mistake(seed):
    """Returns None if the run is invalid, and otherwise how the bug escaped, with the case."""
    rng = Random(seed)
    workloads, node = tuple(rng.sample(list(UPDATES), rng.choice([1, 1, 2]))), rng.choice(["n1", "n2", "n3"])
    method = rng.choice([*UPDATES[workloads[0]], *READS.get(workloads[0], ())[:1]])
    fault = Fault(rng.choice(["kill", "pause", "partition"]), rng.choice([node, "n1"]), HEALED_S - 4, 4)
    case = Case(
        seed,
        rng.choice(["primary", "primary", "symmetric"]),
        workloads,
        (fault,),
        final_restart=False,
        concurrency=rng.choice([3, 3, 4, 6, 9]),
        standby_error=rng.choice(["not-leader", "not-leader", "read-only"]),
        standbys_read=rng.random() < 0.5,
    )
    from_s, rate = rng.choice([2, HEALED_S + 1, HEALED_S + 1, HEALED_S + 5]), rng.choice([15, 30, 100])
    system = partial(WrongNode, wrong=(node, method), from_s=from_s)
    outcome = run_case(case, system, rate=rate, time_limit=max(HEALED_S, from_s + WRONG_S) + 1)
    if outcome.verdict["verdict"] == "invalid":
        return None
    copies = outcome.system.copies
    served = sum(before != after and not is_overwritten(outcome, method, *where) for before, after, *where in copies)
    if copies and not served:  # an empty queue or a held lock left it nothing to do wrong, or nothing to be seen
        return None
    return (
        "not noticed" if served else "not sent",
        f"{served} {method} on {node} from {from_s} s at rate {rate}: {case}",
    )


if __name__ == "__main__":
    first, count = map(int, sys.argv[1:])
    wrong = Counter()
    for how, text in filter(None, map(mistake, range(first, first + count))):
        wrong[how] += 1
        print(how, text, flush=True)
    print(f"{wrong.total()} of {count} wrong: {dict(wrong)}")
    sys.exit(bool(wrong))
