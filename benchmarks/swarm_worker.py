"""A worker for swarm_speed.py that simulates and checks one run per seed on its input, and prints the timings."""

from __future__ import annotations

import sys
import time

from raftstorm.checkers.history import decode
from raftstorm.harness.batch.simulation_task import DEFAULTS
from raftstorm.harness.run.in_memory_check import check_simulated
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.simulation import simulate as simulator


def measure(seed: int) -> tuple[float, float, float]:
    """Returns virtual seconds, and the CPU seconds for simulating and for checking."""
    plan = read_plan({**DEFAULTS, "swarm": True, "seed": seed})
    began = time.process_time()
    simulated = simulator.simulate(plan)
    done = time.process_time()
    check_simulated(simulated, decode(b"".join(simulated.history)))
    return simulated.end / 1e9, done - began, time.process_time() - done


def main() -> None:
    print(simulator.__file__, flush=True)
    for line in sys.stdin:
        print(*measure(int(line)), flush=True)


if __name__ == "__main__":
    main()
