"""Compares the CPU time of the stream and register workloads' checkers: python -m benchmarks.check_streams [COUNT]

The histories are sequential, with 200 operations per key in about the proportions that the workloads generate.
"""

import sys
from random import Random
from time import process_time

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import decode, encode, paused_gc
from raftstorm.harness import plugins
from raftstorm.harness.plugins.workload import WorkloadOptions

OPS_PER_KEY = 200


def register(rng):
    latest = 0
    for number in range(OPS_PER_KEY):
        if not number or rng.random() < 0.5:
            latest = number
            yield "write", number, number, latest
        else:
            yield "read", None, latest, latest


def stream(rng):
    log = []
    for number in range(OPS_PER_KEY):
        draw = rng.random()
        if draw < 0.2 or number == OPS_PER_KEY - 1:
            yield "read", None, log, None
        elif draw < 0.6:
            log.append(number)
            yield "send", number, number, len(log) - 1
        else:
            start = max(len(log) - rng.randrange(10), 0)
            yield "poll", start, list(enumerate(log[start:], start)), None


def record(operations, count):
    rng, lines = Random(1), []
    for key in range(count // OPS_PER_KEY):
        for f, argument, result, position in operations(rng):
            index = len(lines)
            shared = {"time": index, "process": rng.randrange(5), "f": f, "key": f"k{key}"}
            shared["read"] = "linearizable" if f in ("read", "poll") else None
            if operations is register:
                position += key * OPS_PER_KEY + 1
            lines.append(encode(Event(index=index, type=EventType.INVOKE, value=argument, **shared)))
            lines.append(encode(Event(index=index + 1, type=EventType.OK, value=result, log_index=position, **shared)))
    return b"".join(lines)


def measure(operations, count):
    data, name = record(operations, count), operations.__name__
    checkers = plugins.load("workload", name).checkers(WorkloadOptions(broker_operations=["poll"]))
    began = process_time()
    recording = Recording(decode(data))
    for checker in checkers:
        started = process_time()
        verdict = checker.check(recording, Budget()).verdict
        print(f"{name}: {checker.name} {verdict} in {process_time() - started:.1f} s")
    return process_time() - began


if __name__ == "__main__":
    count = int(sys.argv[1]) if sys.argv[1:] else 1_000_000
    with paused_gc():
        registers, streams = measure(register, count), measure(stream, count)
    print(f"with decoding: register {registers:.1f} s, stream {streams:.1f} s, ratio {streams / registers:.2f}")
