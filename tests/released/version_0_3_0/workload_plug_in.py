from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.session import Counters
from raftstorm.harness.plugins.client import Invocation
from raftstorm.checkers.invariants import CounterBounds
from raftstorm.workloads.objects import KeyedWorkload, read_by_all
from raftstorm.workloads.guarantees import StrongReads


def adds(number, context):
    """Return the next addition. This must be a pure function of its arguments."""
    return Invocation(f="add", value=1 + context.rng.below(5))


def operations(options, processes):
    """Generate the operations on one counter: one process in three adds, the others read."""
    reads = gen.repeat(Invocation(f="read", read=options.read_mode or "linearizable"))
    return gen.reserve((processes // 3, gen.numbered(adds)), reads)


async def call(session, invocation, min_index):
    """Perform an operation on a session. Definite, Indefinite and Refused pass through."""
    if invocation.f == "add":
        return await session.counter_add(invocation.key, invocation.value)
    return await session.counter_read(invocation.key, mode=invocation.read, min_index=min_index)


def checkers(options):
    """Return the checkers, which see only this workload's operations."""
    return [StrongReads(CounterBounds())]


WORKLOAD = KeyedWorkload(
    name="my-counters",
    prefix="mine",  # keys are mine0, mine1, ...: no other workload may use it
    needs=[Counters],  # the session protocols that `call` uses
    call=call,
    operations=operations,
    checkers=checkers,
    minimum={"add": 10, "read": 10},  # with fewer successes, the run is unknown
    final_operations=read_by_all,  # the final reads, after healing
)
