"""Measures checking when a tenth of all operations time out.

    python -m benchmarks.check_timeouts [OPERATIONS]

Each history is compared with one of the same kind without timeouts. The registers end in a stale read.
"""

import sys
import time

from raftstorm.checkers.linearizability import check_register
from raftstorm.checkers.objects import check_object
from tests.checkers.timeouts import Load, simulate

STALE_READ = [("write", -7, -7), ("write", -8, -8), ("read", None, -7)]


def measure(load):
    is_register = "register" in load.kind
    operations = simulate(load, seed=1, ending=STALE_READ if is_register else ())
    began = time.process_time()
    result = check_register(operations) if is_register else check_object(load.kind, operations)
    return result.verdict, time.process_time() - began


def main():
    size = int(sys.argv[1]) if sys.argv[1:] else 10_000
    for kind in ("register", "register with deletes", "counter"):
        _, plain_s = measure(Load(kind, size, timeouts=0))
        verdict, cpu_s = measure(Load(kind, size))
        print(f"{kind}: {verdict} in {cpu_s:.2f} s of CPU time, {cpu_s / plain_s:.1f} times that without timeouts")


if __name__ == "__main__":
    main()
