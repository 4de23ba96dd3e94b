"""Whole runs of fake systems get the verdict that is true of them."""

import re
from dataclasses import replace
from itertools import pairwise
from math import inf
from random import Random

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.doctor.operations import SCRIPTS, _run_script
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.session import Sets
from raftstorm.harness.plugins.system import Definite, Refused
from raftstorm.harness.world.virtual import VirtualWorld
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.summary import summary
from raftstorm.workloads import objects
from tests.harness.run.generated import dimensions
from tests.harness.run.generated.cases import WORK_LIMIT_S, Case, Fault, Misbehaviour, draw
from tests.harness.run.generated.oracle import mistake
from tests.harness.run.generated.running import run_case
from tests.harness.run.generated.system import Session, System
from tests.workloads.memory_system import MemorySession, MemorySystem, make_nodes

HEALTHY = Case(1, "symmetric", ("register",), (Fault("kill", "n1", 4, 1),))
READ_ONLY = Misbehaviour("fail", ("write", "cas"), None, "all", 0, "never")


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(3), id="quick"),
        pytest.param([6, 10, 12, 13, 84, 109, 137, 358, 1240], id="more", marks=pytest.mark.heavy),
        pytest.param(range(3, 2000), id="all", marks=pytest.mark.slow),
    ],
)
def test_generated_cases(seeds):
    assert [(case, text) for case in map(draw, seeds) if (text := mistake(case, run_case(case)))] == []


@pytest.mark.heavy
@pytest.mark.parametrize("dimension", dimensions.DIMENSIONS)
@pytest.mark.parametrize("seeds", [range(1), pytest.param(range(1, 40), marks=pytest.mark.slow)], ids=["few", "all"])
def test_further_dimensions(dimension, seeds):
    assert [text for seed in seeds if (text := dimensions.mistake(dimension, seed))] == []


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("dimension", "seed"), [(dimensions.Quota, 19), (dimensions.OneObject, 24), (dimensions.NamesLeader, 9)]
)
def test_the_errors_of_standbys_decide_no_verdict(dimension, seed):
    assert dimensions.mistake(dimension, seed) is None


@pytest.mark.heavy
@pytest.mark.parametrize("seed", [13, 22], ids=["for good", "between right values"])
def test_results_that_alternate_are_awaited_until_the_limit(seed):
    assert dimensions.mistake(dimensions.BehindProxy, seed) is None


@pytest.mark.heavy
@pytest.mark.parametrize("seed", [3, 5, 7, 9])
def test_writes_that_wait_beyond_the_limit_violate_failover(seed):
    assert dimensions.mistake(dimensions.WaitingWrites, seed) is None


@pytest.mark.heavy
def test_the_first_node_to_be_tried_is_not_blamed_for_a_failure_of_all():
    assert dimensions.mistake(dimensions.RefusesUpdates, 23) is None


def gaps(verdict):
    return {gap["kind"]: gap["text"] for gap in verdict["gaps"]}


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("changes", "kind", "words"),
    [
        ({}, "no-recovery", " s after 5.4 s, when no fault was active"),
        ({"after": 1}, "no-recovery", "the cluster served no register write"),
        ({"node": "n1"}, "stuck-node", "n1 served no register "),
        ({"keys": "one old"}, "no-recovery", "the cluster could not update r"),
        ({"methods": ("read",), "keys": "one old"}, "no-recovery", "could not read the acknowledged data of r"),
        ({"methods": ("read",), "keys": "old", "node": "n1"}, "stuck-node", "n1 could not read the acknowledged data"),
    ],
)
def test_the_anomaly_says_what_stopped_working(changes, kind, words):
    [anomaly] = run_case(replace(HEALTHY, misbehaviour=replace(READ_ONLY, **changes))).verdict["anomalies"]
    assert anomaly["kind"] == kind
    assert words in anomaly["text"]
    assert "internal: 500" in anomaly["text"]


def test_reads_do_not_hide_the_gap_in_writes():
    verdict = run_case(replace(HEALTHY, misbehaviour=replace(READ_ONLY, ends="in time")), time_limit=12).verdict
    assert verdict["verdict"] == "valid"
    gap = re.search(
        r"of writes served, longest gap (\S+) s", " ".join(summary(decode_verdict(verdict), width=200).split())
    )
    assert float(gap[1]) == pytest.approx(READ_ONLY.seconds, abs=0.5)


@pytest.mark.heavy
def test_the_main_phase_waits_for_writes_or_quotes_their_error():
    late = run_case(replace(HEALTHY, ready_s=10, early_keys=1))
    assert (late.verdict["verdict"], late.run["phases"][0]["begin"] // 10**9) == ("valid", 10)
    never = run_case(replace(HEALTHY, ready_s=inf)).verdict
    assert never["verdict"] == "unknown"
    assert any("ever succeeded: not-ready: no volumes yet" in gap["text"] for gap in never["gaps"])
    assert "needed), with errors such as not-ready: no volumes yet" in str(never["checkers"])


@pytest.mark.heavy
@pytest.mark.parametrize("shape", ["one node", "symmetric", "relay"])
def test_a_timeout_that_is_too_short_for_reconnecting_does_not_end_the_schedule(shape):
    faults = (Fault("kill", "n1", 4, 1), Fault("kill", "n1", 6, 1))
    outcome = run_case(Case(1, shape, ("set",), faults, waits=True, reconnect_s=1))
    assert (outcome.verdict["verdict"], outcome.verdict["faults"][0]["effective"]) == ("valid", 2)


@pytest.mark.heavy
def test_a_load_that_leaves_no_process_free_does_not_delay_the_next_fault():
    class Saturated(dimensions.Dimension):
        class session(Session):
            async def request(self, method, key):
                await self.system.world.sleep(0.1)
                return await super().request(method, key)

    faults = tuple(Fault("kill", node, 2 * turn, 1) for turn, node in enumerate(["n1", "n2", "n3"], start=1))
    outcome = run_case(replace(HEALTHY, faults=faults, waits=True), Saturated, rate=0, ops_per_key=20)
    times_s = [event.time / 1e9 for event in outcome.history.nemesis if event.f == "kill"]
    assert (outcome.verdict["verdict"], len(times_s)) == ("valid", 12)
    assert max(later - earlier for earlier, later in pairwise(times_s)) < 4


def test_probes_overwrite_no_key_before_its_last_final_read():
    history = run_case(HEALTHY).history
    restart = history.nemesis[-1].index
    load_keys = {op.key for op in history.operations if not op.invoke.probe and op.f == "write"}
    updates = [op for op in history.operations if op.invoke.probe and op.f != "read" and op.key in load_keys]
    assert {op.key for op in updates} == load_keys
    for update in updates:
        reads = [op for op in history.operations if (op.key, op.f, op.outcome) == (update.key, "read", "ok")]
        assert any(restart < op.invoked and op.returned < update.invoked for op in reads)


@pytest.mark.heavy
def test_the_final_reads_of_old_keys_come_before_any_update_and_stay_their_last_reads():
    outcome = run_case(replace(HEALTHY, workloads=("set",), replicates_later=True, final_restart=False))
    healed = outcome.history.nemesis[-1].index
    old_keys = {op.key for op in outcome.history.operations if op.invoked < healed}
    later = [op for op in outcome.history.operations if op.invoked > healed]
    first_update = next(op for op in later if op.f == "add")
    assert max(op.returned for op in later if op.key in old_keys) < first_update.invoked


@pytest.mark.heavy
def test_an_element_that_one_replica_behind_a_proxy_still_has_is_not_lost():
    case = replace(HEALTHY, seed=3, shape="one node", workloads=("set",))
    anomalies = run_case(case, dimensions.BehindProxy).verdict["anomalies"]
    assert {each["kind"] for each in anomalies} == {"not-converged", "diverged"}


def system_whose_writes(raise_error):
    """After the first fault, `raise_error` is called before each write."""

    class Changed(Session):
        async def write(self, key, value):
            if self.system.starts:
                raise_error(self.system)
            return await super().write(key, value)

    class ChangedSystem(System):
        def connect(self, world, node, *, timeout_s, session):
            return Changed(self, node.name, timeout_s, session)

    return ChangedSystem


@pytest.mark.heavy
def test_only_an_operation_of_the_user_may_be_refused_for_good(monkeypatch):
    def refuse(system):
        raise Refused("sold-out")

    assert run_case(HEALTHY, system_whose_writes(refuse)).verdict["verdict"] == "invalid"
    monkeypatch.setattr(plugins, "built_in", lambda kind: set())
    verdict = run_case(HEALTHY, system_whose_writes(refuse), time_limit=30).verdict
    assert verdict["verdict"] == "valid"
    assert "write took effect after the last fault" in gaps(verdict)["refused-operations"]
    assert "worked again" not in str(verdict["tested"])


@pytest.mark.heavy
def test_a_short_fault_that_is_no_longer_tolerated_gets_a_warning():
    faults = (Fault("kill", "n1", 4, 2), Fault("kill", "n2", 30, 6))
    verdict = run_case(Case(1, "primary", ("register",), faults), dimensions.Rejoining, time_limit=38).verdict
    assert verdict["verdict"] == "valid"
    assert "for 6 s while only n2 was away, from the kill fault at 30." in gaps(verdict)["lost-tolerance"]


@pytest.mark.heavy
def test_errors_that_go_on_for_a_share_of_the_requests_get_a_warning():
    rng = Random(1)

    def fail_sometimes(system):
        if rng.random() < 0.3:
            raise Definite("pool-exhausted\n")

    verdict = run_case(HEALTHY, system_whose_writes(fail_sometimes), time_limit=15).verdict
    assert verdict["verdict"] == "valid"
    assert gaps(verdict)["lasting-errors"].endswith("pool-exhausted.")
    assert gaps(run_case(HEALTHY, time_limit=15).verdict) == {}


@pytest.mark.heavy
def test_a_backlog_does_not_hide_the_loss_of_other_keys():
    class Slow(System):
        async def work(self):
            while True:
                await self.world.sleep(2)
                if self.jobs:
                    elements, element = self.jobs.popleft()
                    elements.append(element)

    case = replace(HEALTHY, shape="workers", workloads=("set", "register"))
    assert run_case(case, Slow).verdict["verdict"] == "unknown"
    assert run_case(replace(case, misbehaviour=replace(READ_ONLY, how="no effect")), Slow).verdict["anomalies"]


@pytest.mark.heavy
@pytest.mark.parametrize(("misbehaviour", "accepted"), [(None, True), (replace(READ_ONLY, node="n1"), False)])
def test_the_repair_of_a_disk_learns_whether_its_server_accepts_writes(misbehaviour, accepted):
    class Disks:
        accepts_writes = None

        async def verify_healed(self):
            return Evidence(effective=True)

    class Repairing(System):
        disks, answers = Disks(), ()

        async def restart(self, names, **_):
            evidence = await super().restart(names)
            self.answers += (await self.disks.accepts_writes("n1", 5),)
            return evidence

    case = replace(HEALTHY, misbehaviour=misbehaviour, final_restart=False)
    assert run_case(case, Repairing).system.answers[0] == accepted


class AnyWorkload(System):
    """Serves every built-in workload, and refuses all updates while it misbehaves."""

    omitted_operations = ()

    def __init__(self, case, world):
        super().__init__(case, world)
        self.memory = MemorySystem(world, make_nodes(3))

    def connect(self, world, node, *, timeout_s, session):
        client = self.memory.connect(world, node, timeout_s=timeout_s, session=session)

        async def call(request):
            if self.is_in_state("fail") and request["op"] not in ("read", "watch"):
                raise Definite("read-only")
            return await MemorySession._call(client, request)

        client._call = call
        return client


@pytest.mark.heavy
@pytest.mark.parametrize("workload", plugins.names("workload"))
def test_every_workload_is_probed_without_disturbing_its_checkers(workload):
    case = replace(HEALTHY, workloads=(workload,))
    healthy = run_case(case, AnyWorkload).verdict
    assert (healthy["anomalies"], gaps(healthy).keys() - {"leases: lease-expiry"}) == ([], set())
    read_only = run_case(replace(case, misbehaviour=replace(READ_ONLY, after=1)), AnyWorkload).verdict
    assert [anomaly["kind"] for anomaly in read_only["anomalies"]] == ["no-recovery"]


@pytest.mark.parametrize(("delay_s", "is_ok"), [(WORK_LIMIT_S - 1, True), (WORK_LIMIT_S + 1, False)])
def test_doctor_waits_for_an_eventual_effect(delay_s, is_ok):
    world = VirtualWorld()
    system = System(replace(HEALTHY, shape="relay"), world)

    async def main():
        world.call_at(delay_s * 10**9, lambda: world.spawn(system.work(), name="worker"))
        script = _run_script(world, system, Session(system, "n1", 1, "doctor"), SCRIPTS[Sets][:3])
        return [check.ok async for check in script]

    assert world.run(main()) == [True, True, is_ok]


@pytest.mark.heavy
def test_a_load_whose_writers_ask_only_standbys_proves_no_outage(monkeypatch):
    monkeypatch.setattr(objects, "halves", lambda updates, reads, *_: gen.reserve((1, updates), reads))
    case = replace(HEALTHY, shape="primary", standby_error="read-only", workloads=("set",), concurrency=3)
    assert run_case(case, time_limit=40).verdict["verdict"] == "valid"  # at the limit, a probe finds the primary
    monkeypatch.setattr("raftstorm.harness.driver.recovery.recovery_wait.RecoveryWait.is_outage_due", False)
    verdict = run_case(case, time_limit=40).verdict
    assert "No write succeeded for 3" in gaps(verdict)["outage"]
    assert "n2 got no update from 0 s to 41 s" in gaps(verdict)["neglected-nodes"]
    assert verdict["verdict"] == "valid"


@pytest.mark.heavy
@pytest.mark.parametrize(("ends", "kind"), [("never", "no-recovery"), ("in time", "slow-recovery")])
def test_a_recovery_is_either_slow_or_missing(ends, kind):
    case = replace(HEALTHY, misbehaviour=replace(READ_ONLY, ends=ends))
    assert [each["kind"] for each in run_case(case, time_limit=12, max_recovery=3).verdict["anomalies"]] == [kind]
