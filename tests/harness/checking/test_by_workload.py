"""A run and its history.jsonl get the same verdict, or the file's is unknown and names the option that settles it."""

from dataclasses import replace
from random import Random

import pytest

import raftstorm
from raftstorm.checkers.checker import Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import encode
from raftstorm.checkers.operations.timestamp_order import verdict_of
from raftstorm.harness import plugins
from raftstorm.harness.checking.history_file import CheckOptions, check_file
from raftstorm.harness.checking.recorded_system import RecordedSystem
from raftstorm.harness.checking.stored_run import run_checkers
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.system import traits
from tests.checkers.invariants.histories import Completion, call, completed, history, ok
from tests.sampling import slow_after
from tests.workloads.runs import Run
from tests.workloads.test_objects import MUTEX, WRONG

WORKLOADS = plugins.names("workload")


def file_verdict(path, guarantees):
    """Returns the verdict with the run's guarantees. Without them it must be the same, or ask for them."""
    bare, stated = (check_file("f", path.read_bytes(), CheckOptions(guarantee=each))[0] for each in (None, guarantees))
    if bare["verdict"] != stated["verdict"]:
        assert bare["verdict"] == "unknown"
        assert any("pass --guarantee" in (checker["reason"] or "") for checker in bare["checkers"])
    return stated["verdict"]


@pytest.mark.heavy
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 8))])
@pytest.mark.parametrize("name", WORKLOADS)
def test_any_system(name, seed, tmp_path):
    rng = Random(f"{name} {seed}")
    omitted = rng.choice([[], ["cas"]])
    system = RecordedSystem(f"system-{name}-{seed}", rng.random() < 0.5, omitted, checks_logs=False, own_checkers=[])
    experiment = Experiment(
        system=plugins.register_system(system),
        workload=(name,),
        nemesis=("none",),
        read_mode=rng.choice([None, "sequential", "stale"]),
        guarantee=rng.choice(["strict-serializable", "snapshot-isolation", "read-committed"]),
        lease_ttl=rng.choice([0.1, 1.0]),
        keys=3,
    )
    bug = rng.choice([None, *(bug for workload, bug, _ in WRONG if workload.name == name), "stale-reads"])
    workload = MUTEX if name == "mutex" else plugins.load("workload", name)
    options = replace(experiment.workload_options(traits(system)), call_timeout_s=1.0)
    run = Run(workload, tmp_path, options=options, seed=seed, bug=bug, crashes=rng.random() < 0.3, seconds=1.5)
    verdict = verdict_of(run_checkers(experiment, Recording(run.history), None, 60, 1))
    delivery = "at-least-once" if system.at_least_once else "exactly-once"
    guarantees = f"{delivery},{experiment.guarantee},lease-ttl={experiment.lease_ttl}"
    assert file_verdict(tmp_path / "history.jsonl", guarantees) == verdict


@pytest.mark.heavy
@pytest.mark.parametrize("name", slow_after(1, ["queue", "leases", "follower-reads"]))
def test_stored_simulations(name, tmp_path):
    folder = raftstorm.run(cluster="sim", workload=[name], seed=1, time_limit=5, rate=50, results=str(tmp_path))
    assert file_verdict(folder.history_path, "exactly-once,strict-serializable") == folder.verdict()["verdict"]


def checked(*steps, guarantee=None):
    data = b"".join(map(encode, history(*steps).events))
    return check_file("f", data, CheckOptions(guarantee=guarantee))[0]


def queue(*dequeued):
    puts = [completed(0, "enqueue", element, key="queue0") for element in range(12)]
    takes = [completed(1, "dequeue", response=element, key="queue0") for element in dequeued]
    return [step for each in (*puts, *takes, completed(1, "drain", response=[], key="queue0")) for step in each]


ABANDONED = completed(2, "abandon-delivery", key="queue0")
RAISED = [call(2, "enqueue", 99, "queue0"), Completion(2, EventType.INFO, None, {"error": "exception: KeyError: 1"})]


@pytest.mark.parametrize(
    ("steps", "verdicts"),
    [
        (queue(*range(12)), ["valid", "valid", "valid"]),
        (queue(*range(12), 3), ["unknown", "invalid", "valid"]),
        (queue(*reversed(range(12))), ["unknown", "invalid", "valid"]),
        (queue(*range(11), 3), ["invalid", "invalid", "invalid"]),
        ([*queue(*range(12)), *RAISED], ["unknown", "unknown", "unknown"]),
    ],
)
def test_the_delivery_guarantee(steps, verdicts):
    assert [checked(steps, guarantee=each)["verdict"] for each in (None, "exactly-once", "at-least-once")] == verdicts


def test_only_anomalies_under_every_guarantee_are_reported():
    assert [anomaly["kind"] for anomaly in checked(queue(*range(11), 3))["anomalies"]] == ["lost"]


def test_an_abandoned_delivery_implies_redelivery():
    assert checked(ABANDONED, queue(*range(12), 3))["verdict"] == "valid"
    with pytest.raises(BadInput, match="abandon"):
        checked(ABANDONED, queue(*range(12), 3), guarantee="exactly-once")


def test_a_checker_that_is_left_out_is_named():
    verdict = checked(call(0, "acquire", key="lease0"), ok(0, 1))
    assert "lease-expiry was left out" in verdict["remark"]
    assert "leases: lease-expiry" not in [checker["checker"] for checker in verdict["checkers"]]
