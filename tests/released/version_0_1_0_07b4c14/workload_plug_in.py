from raftstorm.harness import generator as gen
from raftstorm.harness.session import Counters
from raftstorm.harness.client import Invocation
from raftstorm.checkers.invariants import CounterBounds
from raftstorm.workloads.objects import Objects, read_by_all
from raftstorm.workloads.promises import StrongReads


def adds(number, context):
    """What a process does next: a pure function of how many such operations there were, and of the context."""
    return Invocation(f="add", value=1 + context.dice.below(5))


def operations(options, processes):
    """What happens on one counter: one process in three adds, the others read."""
    reads = gen.repeat(Invocation(f="read", read=options.read_mode or "linearizable"))
    return gen.reserve((processes // 3, gen.numbered(adds)), reads)


async def call(session, invocation, min_index):
    """An operation as a call of a session with one node. Definite, Indefinite and Refused pass through."""
    if invocation.f == "add":
        return await session.counter_add(invocation.key, invocation.value)
    return await session.counter_read(invocation.key, mode=invocation.read, min_index=min_index)


def promises(options):
    """The checkers. They see only this workload's operations."""
    return [StrongReads(CounterBounds())]


WORKLOAD = Objects(
    name="my-counters",
    prefix="mine",  # keys are mine0, mine1, ...: no other workload may use it
    needs=[Counters],  # what a session must offer besides reads and writes of keys
    call=call,
    operations=operations,
    promises=promises,
    minimum={"add": 10, "read": 10},  # fewer of them that succeed: the run is unknown
    last=read_by_all,  # reads at the end, when all faults are lifted
)
