"""Measures simulator speed on one core: five nodes, default workloads, checking included.

    python -m benchmarks.simulation [--seeds 4] [--time-limit 60]

It reports virtual seconds per CPU second, with all faults and with random subsets of them. It exits with 1 below the
targets: 25 at 100 operations per virtual second, and 50 at 20.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from typing import Final

from raftstorm.checkers.history import decode
from raftstorm.checkers.verdict import Verdict, merge
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.run.in_memory_check import check_simulated
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.simulation.simulate import Simulated, simulate

TARGETS: Final = {100.0: 25.0, 20.0: 50.0}


def verdict_of(simulated: Simulated) -> Verdict:
    """Runs all checkers and returns the merged verdict."""
    history = decode(b"".join(simulated.history))
    return merge(result.verdict for result in check_simulated(simulated, history))


def plan_of(seed: int, rate: float, time_limit_s: float, swarm: bool) -> Plan:
    options = {"cluster": "sim", "nemesis": "all", "nodes": 5}
    return read_plan({**options, "seed": seed, "rate": rate, "time-limit": time_limit_s, "swarm": swarm})


def measure(rate: float, swarm: bool, seeds: int, time_limit_s: float) -> float:
    """Returns virtual seconds per CPU second."""
    virtual_s = simulating_s = checking_s = 0.0
    verdicts: list[str] = []
    for seed in range(1, seeds + 1):
        began = time.process_time()
        simulated = simulate(plan_of(seed, rate, time_limit_s, swarm))
        done = time.process_time()
        verdicts.append(verdict_of(simulated).value)
        virtual_s += simulated.end / 1e9
        simulating_s += done - began
        checking_s += time.process_time() - done
    times = virtual_s / (simulating_s + checking_s)
    print(
        f"{rate:>4g} operations/s, {'a swarm of' if swarm else 'all':10} faults: {virtual_s:6.0f} virtual s in "
        f"{simulating_s:5.2f} + {checking_s:4.2f} s, {times:5.1f} times ({', '.join(verdicts)})"
    )
    return times


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=4)
    parser.add_argument("--time-limit", type=float, default=60.0)
    options = parser.parse_args()
    if hasattr(os, "sched_setaffinity"):
        os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
    verdict_of(simulate(plan_of(1, 20.0, 10.0, True)))  # warm-up
    enough = True
    for rate, target in TARGETS.items():
        for swarm in (False, True):
            enough &= measure(rate, swarm, options.seeds, options.time_limit) >= target
    return 0 if enough else 1


if __name__ == "__main__":
    sys.exit(main())
