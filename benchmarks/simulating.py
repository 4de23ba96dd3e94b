"""Simulates and judges a run of `raftstorm explore` for each seed that comes in, and tells what it took. `swarm_speed`
starts one such process for each version that it compares, so this file needs only what older versions have too.
"""

from __future__ import annotations

import sys
import time

from raftstorm.checkers.history import decode
from raftstorm.harness.exploring.trial import DEFAULTS, judge_simulated
from raftstorm.harness.run.config.loading import read_plan
from raftstorm.harness.simulation import simulate as simulator


def took(seed: int) -> tuple[float, float, float]:
    """Virtual seconds; seconds of processor time to simulate them, and to judge them."""
    plan = read_plan({**DEFAULTS, "swarm": True, "seed": seed})
    began = time.process_time()
    simulated = simulator.simulate(plan)
    done = time.process_time()
    judge_simulated(simulated, decode(b"".join(simulated.history)))
    return simulated.end / 1e9, done - began, time.process_time() - done


def main() -> None:
    print(simulator.__file__, flush=True)
    for line in sys.stdin:
        print(*took(int(line)), flush=True)


if __name__ == "__main__":
    main()
