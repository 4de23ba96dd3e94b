"""The right verdict for a generated case, from what its system really did.

python -m tests.harness.run.generated.oracle FIRST_SEED COUNT
"""

import sys
from collections import Counter
from itertools import pairwise

from tests.harness.run.generated.cases import ASYNCHRONOUS, LIMIT_S, READS, WORK_LIMIT_S, draw
from tests.harness.run.generated.running import run_case

EITHER = ("valid", "invalid")
TOLERANCE_S = 9
"""A request that hangs shows its failure three seconds late, and delays the next one."""


def truth(case, outcome):
    """Returns the name of the case's class, and the verdicts that are right for it."""
    bad, system = case.misbehaviour, outcome.system
    if case.interrupted_s is not None:
        return "interrupted", ("unknown",)
    if bad is None or bad.ends == "in time":
        return "correct", ("valid",)
    if case.replicates_later:
        return ("lasting failure", ("invalid",)) if system.forgotten else ("correct", ("valid",))
    limit_s = WORK_LIMIT_S if bad.how == "work stops" else LIMIT_S
    until_s = min(system.ended_s, outcome.run["run_seconds"])
    times_s = [system.began_s, *(time for time in system.fault_times_s if system.began_s < time < until_s), until_s]
    longest_s = max(end - begin for begin, end in pairwise(times_s))
    is_cured_by_fault = system.ended_s in system.fault_times_s[: len(case.faults)]
    if limit := _stated_limit(case, system, is_cured_by_fault):
        return f"beyond the rule: {limit}", EITHER
    if is_cured_by_fault and not case.waits and (longest_s < limit_s + TOLERANCE_S or case.pauses_load):
        return "cured by a fault at a fixed time", ("valid",) if longest_s < limit_s else EITHER
    return "lasting failure", ("invalid",)


def _stated_limit(case, system, is_cured_by_fault):
    """Returns which of the limits in docs/reference/running.md and workloads.md applies."""
    bad = case.misbehaviour
    if bad.how == "replica stops" and is_cured_by_fault and sum(lag >= 10 for lag in system.lags) < 3:
        return "a replica misses few writes, and only between two faults"
    if bad.keys == "all":
        return None
    if is_cured_by_fault:
        return "some keys fail only between two faults"
    if bad.keys == "new" or any(method in reads for reads in READS.values() for method in bad.methods):
        return None
    is_probed = {"write", "set_add"} & set(bad.methods) and case.shape not in ASYNCHRONOUS and bad.node is None
    return None if is_probed and system.ended_s > system.now_s else "only updates of old keys fail"


def mistake(case, outcome):
    """Returns what is wrong with a case's verdict, or None."""
    verdict, (name, right) = outcome.verdict, truth(case, outcome)
    reasons = [each["reason"] for each in verdict["checkers"] if each["verdict"] == "unknown"]
    texts = [each["text"] for each in verdict["anomalies"]]
    if verdict["verdict"] == "unknown" and "valid" in right and all(each.startswith("too few") for each in reasons):
        return None  # the case is too short for its workload's minimum counts
    if verdict["verdict"] not in right:
        return f"{name}, but {verdict['verdict']}: {[*texts, *reasons][:2]}"
    return next((f"wrong anomaly: {each['text']}" for each in verdict["anomalies"] if _is_false(case, each)), None)


def _is_false(case, anomaly):
    bad, details = case.misbehaviour, anomaly["details"]
    if case.replicates_later:
        return anomaly["kind"] not in ("lost", "diverged", "not-converged")
    if bad.how == "no effect":
        return anomaly["checker"] == "recovery"
    if bad.how in ("work stops", "replica stops"):
        return anomaly["kind"] != "stalled"
    blames_other_node = bad.node is not None and details.get("node") != bad.node
    return anomaly["checker"] != "recovery" or blames_other_node


if __name__ == "__main__":
    first, count = map(int, sys.argv[1:])
    tally = Counter()
    for case in map(draw, range(first, first + count)):
        outcome = run_case(case)
        tally[truth(case, outcome)[0], outcome.verdict["verdict"]] += 1
        if text := mistake(case, outcome):
            tally["MISTAKE", outcome.verdict["verdict"]] += 1
            print(case, text, sep="\n    ", flush=True)
    for (name, verdict), cases in sorted(tally.items()):
        print(f"{cases:5} {name}: {verdict}")
    sys.exit(any(name == "MISTAKE" for name, _ in tally))
