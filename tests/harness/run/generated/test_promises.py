"""What a run records about each promise, and what withdrawing one changes."""

import re
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from raftstorm.checkers.catalog.custom_check import FunctionChecker
from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.coverage.promise_records import without_withdrawn
from raftstorm.checkers.history import History
from raftstorm.checkers.promises import CATALOGUE, CONSISTENCY, RECOVERY_LIMIT, never_checked
from raftstorm.checkers.runner import run_checker
from raftstorm.checkers.servers.node_logs import NodeLogs
from raftstorm.checkers.verdict import Anomaly, Result, Verdict
from raftstorm.client import Client, ClientSystem
from raftstorm.harness.checking.online_checker import find_anomaly
from raftstorm.harness.checking.stored_run import _without_consequences
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.stated_promises import check_promises, withdrawals
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.system import Definite, Status
from raftstorm.harness.run.planning import read_plan
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.summary import summary
from tests.harness.run.generated.cases import Case, Fault, Misbehaviour, draw
from tests.harness.run.generated.dimensions import Dimension, IdleReplica
from tests.harness.run.generated.running import run_case
from tests.harness.run.generated.system import READ_METHODS, System

HEALTHY = Case(1, "symmetric", ("register",), (Fault("kill", "n1", 4, 1),), final_restart=False)
LONG_KILL = replace(HEALTHY, shape="primary", faults=(Fault("kill", "n1", 4, 12),))
READ_ONLY = Misbehaviour("fail", ("write", "cas"), None, "all", 0, "never")


def named(verdict, outcome):
    return {each["name"] for each in verdict["promises"] if each["outcome"] == outcome}


def printed(verdict, *, verbose=False):
    return " ".join(summary(decode_verdict(verdict), width=80, verbose=verbose).split())


class NeedsAll(Dimension):
    """Writes go on for a second after a node is lost."""

    def serve(self, session, method, key):
        if method not in READ_METHODS and (self.down or self.paused) and self.now_s > self.fault_times_s[-1] + 1:
            raise Definite("not enough replicas")


class InMemory(System):
    async def kill(self, names):
        if len(names) > 1:
            self.data.clear()
        return await super().kill(names)


def test_the_manual_has_the_catalogue():
    page = (Path(__file__).parents[4] / "docs/reference/running.md").read_text().replace("`", "")
    table = re.search(r"\| Promise \|.*?\n\n", page, re.DOTALL)[0].strip().splitlines()[2:]
    assert [[cell.strip() for cell in row.split("|")[1:-1]] for row in table] == [
        [name + "@" * each.is_per_node, *each[:2], each.limit.replace(RECOVERY_LIMIT, "the recovery limit")]
        for name, each in {"A [workload's](workloads.md) name": CONSISTENCY, **CATALOGUE}.items()
    ]


@pytest.mark.parametrize(
    ("entry", "words"), [("replicaton", "replication"), ("replication@n9", "n9"), ("recovery@n1", "whole system")]
)
def test_a_wrong_name_is_refused(entry, words):
    with pytest.raises(BadInput, match=words):
        read_plan({"cluster": "local", "not_promised": entry})


def test_a_role_stands_for_its_nodes_and_two_voters_promise_no_failover():
    plan = read_plan({"cluster": "local", "nodes": 2, "not_promised": "no-crashes@server"})
    assert set(withdrawals(plan)) == {"failover@n1", "failover@n2", "no-crashes@n1", "no-crashes@n2"}


def test_one_run_is_enough_to_check_a_promise():
    assert never_checked([{"a": False, "b": False}, {"a": True}]) == ["b"]


@pytest.mark.heavy
@pytest.mark.parametrize("seeds", [(1, 7, 9), pytest.param(range(90), marks=pytest.mark.slow)], ids=["few", "all"])
def test_a_withdrawal_hides_no_other_violation_and_nothing_skipped_is_held(seeds):
    for case in map(draw, seeds):
        outcome = run_case(case)
        violated, held = named(outcome.verdict, "violated"), named(outcome.verdict, "held")
        found = [(each["promise"], each["checker"].partition(":")[0]) for each in outcome.verdict["anomalies"]]
        assert violated == {name for name, _ in found} | {own for name, own in found if name == "durability"}, case
        done = {step["name"] for step in outcome.run["steps"] if step.get("done")}
        assert "durability" not in held or "reads after restart" in done, case
        assert not held or (case.interrupted_s is None and "final reads" in done), case
        assert "replication" not in held or case.shape == "primary", case
        assert "no-crashes" not in held  # these servers have neither processes nor logs
        if violated:
            # If some keys fail on all nodes, the run may blame one node for what is a failure of the whole system.
            also_broken = {"recovery"} if violated == {"node-recovery"} and case.misbehaviour.node is None else set()
            others = sorted({*CATALOGUE, *case.workloads} - violated - also_broken)
            for withdrawn in (others, [Random(case.seed).choice(others)]):
                assert named(run_case(case, not_promised=tuple(withdrawn)).verdict, "violated") == violated, withdrawn


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("case", "system", "entry"),
    [
        (replace(HEALTHY, misbehaviour=READ_ONLY), System, "recovery"),
        (replace(HEALTHY, misbehaviour=replace(READ_ONLY, node="n1")), System, "node-recovery@n1"),
        (
            replace(HEALTHY, shape="primary", misbehaviour=replace(READ_ONLY, how="replica stops", methods=())),
            System,
            "replication@n1",
        ),
        (LONG_KILL, NeedsAll, "failover@n1"),
        (replace(HEALTHY, seed=3, workloads=("set",), pauses_load=True), IdleReplica, "convergence"),
    ],
)
def test_the_line_that_a_failure_names_makes_the_run_valid_without_waiting(case, system, entry):
    failed = run_case(case, system, failover_timeout=8)
    assert f"--not-promised {entry}." in printed(failed.verdict)
    passed = run_case(case, system, failover_timeout=8, not_promised=(entry,))
    assert passed.verdict["verdict"] == "valid"
    assert f"Not promised {entry} " in printed(passed.verdict)
    assert passed.run["run_seconds"] - passed.run["phases"][0]["end"] / 1e9 < 10


@pytest.mark.heavy
@pytest.mark.parametrize("fault", [("kill", "n1"), ("pause", "n2"), ("partition", "n3")])
def test_failover_is_required_only_if_it_is_declared(fault):
    case = replace(LONG_KILL, faults=(Fault(*fault, 4, 12),))
    undeclared = run_case(case, NeedsAll).verdict
    assert (undeclared["verdict"], "set failover_timeout_s" in printed(undeclared)) == ("valid", True)
    declared = run_case(case, NeedsAll, failover_timeout=6, explain=True).verdict
    assert named(declared, "violated") == {"failover"}
    assert declared["cause"]["text"].startswith(
        "Requests kept failing with: not enough replicas. Writes last succeeded"
    )
    assert "failover" in named(run_case(case, NeedsAll, failover_timeout=20).verdict, "not checked")
    assert "failover" in named(run_case(case, failover_timeout=6).verdict, "held")


@pytest.mark.heavy
def test_a_failover_that_spared_the_leader_says_so():
    cases = [replace(LONG_KILL, faults=(Fault("kill", node, 4, 5),)) for node in ("n1", "n2", "n3")]
    verdicts = [run_case(case, failover_timeout=6).verdict for case in cases]
    assert all("failover" in named(verdict, "held") for verdict in verdicts)
    assert ["tested on a follower" in printed(verdict) for verdict in verdicts] == [False, True, True]


@pytest.mark.heavy
def test_a_loss_belongs_to_durability_only_if_the_restart_caused_it_and_gets_no_advice():
    case = replace(HEALTHY, workloads=("set",), final_restart=True)
    in_restart = run_case(case, InMemory).verdict
    assert (named(in_restart, "violated"), "promised" in printed(in_restart)) == ({"durability", "set"}, False)
    assert run_case(case, InMemory, not_promised=("durability",)).verdict["verdict"] == "valid"
    earlier = run_case(replace(case, misbehaviour=replace(READ_ONLY, how="no effect", methods=("set_add",)))).verdict
    assert (named(earlier, "violated"), "durability" in named(earlier, "not checked")) == ({"set"}, True)


@pytest.mark.heavy
def test_a_run_that_checked_no_promise_is_not_valid():
    verdict = run_case(HEALTHY, not_promised=("register", "recovery", "node-recovery")).verdict
    assert (verdict["verdict"], "No promise was checked" in printed(verdict)) == ("unknown", True)


@pytest.mark.heavy
def test_the_summary_gives_the_limit_and_its_source():
    slow = type("Slow", (System,), {"startup_timeout_s": 20, "convergence_timeout_s": 30})
    assert "node-recovery (convergence_timeout_s allows 30 s)" in printed(
        run_case(HEALTHY, slow, max_recovery=20).verdict, verbose=True
    )


@pytest.mark.heavy
@pytest.mark.parametrize(("outage_s", "violated"), [(2, set()), (12, {"recovery"})])
def test_a_stated_recovery_limit_replaces_the_longer_defaults(outage_s, violated):
    quick = type("Quick", (System,), {"recovery_timeout_s": 5, "startup_timeout_s": 60})
    verdict = run_case(
        replace(HEALTHY, misbehaviour=replace(READ_ONLY, ends="in time", seconds=outage_s)), quick
    ).verdict
    assert named(verdict, "violated") == violated
    assert "(recovery_timeout_s allows 5 s)" in printed(verdict, verbose=not violated)


@pytest.mark.heavy
@pytest.mark.parametrize(("leads_until_s", "words"), [(15, "the cluster served no"), (0, "the main phase ended")])
def test_an_outage_that_ends_in_the_loss_of_the_leader_is_a_failure(leads_until_s, words):
    class Abdicating(System):
        """Without any fault, no node leads any more. If that is early, writes have hung since 3 s."""

        def misbehaves(self, node, method, key):
            is_stuck = leads_until_s and self.now_s > 3 and method not in READ_METHODS
            return "hang" if is_stuck or self.has_abdicated() else None

        def has_abdicated(self):
            return self.now_s > (leads_until_s or 29)

        async def status(self, world, node, *, timeout_s):
            return Status(role="leader" if node.name == "n1" and not self.has_abdicated() else "follower")

    case = replace(HEALTHY, shape="primary", faults=())
    verdict = run_case(case, Abdicating, nemesis=(), time_limit=30, call_timeout=1).verdict
    assert (named(verdict, "violated"), words in printed(verdict)) == ({"recovery"}, True), printed(verdict)


@pytest.mark.heavy
def test_a_stated_recovery_limit_also_ends_the_time_for_several_leaders():
    class Split(System):
        recovery_timeout_s = 5

        async def status(self, world, node, *, timeout_s):
            leaders = ("n1", "n2") if self.now_s > 8 else ("n1",)
            return Status(role="leader" if node.name in leaders else "follower")

    verdict = run_case(replace(HEALTHY, shape="primary"), Split, time_limit=12).verdict
    assert [each["kind"] for each in verdict["anomalies"]] == ["several-leaders"]


@pytest.mark.heavy
def test_a_run_waits_for_a_stalled_replica_little_longer_than_the_limit():
    class Quick(System):
        recovery_timeout_s = 5

        async def status(self, world, node, *, timeout_s):
            status = await super().status(world, node, timeout_s=timeout_s)
            return status and Status(role=status.role, commit=self.index, applied=status.applied)

    stops = replace(READ_ONLY, how="replica stops", methods=())
    outcome = run_case(replace(HEALTHY, shape="primary", misbehaviour=stops), Quick)
    assert (named(outcome.verdict, "violated"), outcome.run["run_seconds"] < 20) == ({"replication"}, True)


@pytest.mark.parametrize("seconds", [0, 4, "10"])
def test_a_recovery_limit_must_outlast_a_request(seconds):
    methods = {"read": lambda self, key: None, "write": lambda self, key, value: None}
    plan = read_plan({"cluster": "local"})
    system = ClientSystem(type("Hasty", (Client,), {"recovery_timeout_s": seconds, **methods}))
    with pytest.raises(BadInput, match="recovery_timeout_s must be a number of at least 5"):
        check_promises(replace(plan, system=system))


@pytest.mark.heavy
def test_a_queue_keeps_messages_across_the_final_restart():
    case = replace(HEALTHY, workloads=("queue",), final_restart=True)
    assert "durability" in named(run_case(case).verdict, "held")
    assert named(run_case(case, InMemory).verdict, "violated") == {"durability", "queue"}


@pytest.mark.heavy
def test_replication_needs_each_replica_to_advance():
    class Idle(System):
        async def status(self, world, node, *, timeout_s):
            return Status(role="follower") if node.name == "n3" else await super().status(world, node, timeout_s=1)

    case = replace(HEALTHY, shape="primary")
    assert "replication (the position of n3 was not seen to reach" in printed(run_case(case, Idle).verdict)
    assert "replication" in named(run_case(case, Idle, not_promised=("replication@n3",)).verdict, "held")


@pytest.mark.heavy
def test_a_failover_counts_beside_other_faults_but_not_after_a_lapse():
    class Lapsed(System):
        async def resume(self, names):
            await super().resume(names)
            return Evidence(effective=True, lapsed="it was running")

    case = replace(LONG_KILL, faults=(Fault("kill", "n3", 3, 9), Fault("kill", "n1", 4, 6)))
    assert "after the leader n1 was stopped" in str(run_case(case, failover_timeout=6).verdict["promises"])
    case = replace(LONG_KILL, faults=(Fault("pause", "n1", 4, 6),))
    assert "failover" in named(run_case(case, Lapsed, failover_timeout=6).verdict, "not checked")


@pytest.mark.heavy
def test_an_outage_that_outlasts_its_fault_prevents_a_held_failover():
    late = replace(READ_ONLY, ends="in time", seconds=5)
    verdict = run_case(replace(HEALTHY, misbehaviour=late), failover_timeout=3, time_limit=12).verdict
    assert (verdict["verdict"], "when only n1 was disturbed" in printed(verdict)) == ("valid", True)


@pytest.mark.heavy
@pytest.mark.parametrize(("workload", "methods"), [("register", ("write", "cas")), ("counter", ("counter_add",))])
def test_updates_that_every_node_drops_are_no_matter_of_convergence(workload, methods):
    drops = replace(READ_ONLY, how="no effect", methods=methods)
    case = replace(HEALTHY, workloads=(workload,), replicates_later=True, misbehaviour=drops)
    assert named(run_case(case, not_promised=("convergence",)).verdict, "violated") == {workload}
    lagging = replace(HEALTHY, seed=3, workloads=(workload,), pauses_load=True)
    assert run_case(lagging, IdleReplica, not_promised=("convergence",)).verdict["verdict"] == "valid"


def test_a_withdrawal_hides_neither_another_node_nor_a_check_of_the_same_name():
    def remaining(checker, entry, **logs):
        result = run_checker(checker, Recording(History([]), logs=logs), Budget(), float)
        return without_withdrawn(result, [entry]).anomalies

    line = "worker: Segmentation fault\n"
    assert [each.details["node"] for each in remaining(NodeLogs(), "no-crashes@n1", n1=line * 50, n2=line)] == ["n2"]
    check = FunctionChecker("failover", lambda operations: "two primaries")
    assert (len(remaining(check, "failover")), remaining(check, "failover-check")) == (1, [])


@pytest.mark.heavy
def test_a_stated_limit_wins_over_what_is_derived():
    may_exit = type("MayExit", (NeedsAll,), {"expected_exit_codes": (3,)})
    assert named(run_case(LONG_KILL, may_exit, failover_timeout=6).verdict, "violated") == {"failover"}
    assert withdrawals(read_plan({"cluster": "local", "nodes": 2, "failover_timeout": 5})) == {}


@pytest.mark.heavy
def test_without_durability_random_faults_spare_one_node():
    class Counting(System):
        most_down = 0

        async def kill(self, names):
            self.most_down = max(self.most_down, len({*self.down, *names}))
            return await super().kill(names)

    case, options = replace(HEALTHY, faults=()), {"nemesis": ("kill",), "time_limit": 90, "rate": 5}
    runs = [run_case(case, Counting, not_promised=entries, **options) for entries in ((), ("durability",))]
    assert [run.system.most_down for run in runs] == [3, 2]
    assert "kill" not in read_plan({"cluster": "local", "nodes": 1, "not_promised": "durability"}).kinds


@pytest.mark.heavy
def test_waiting_for_a_node_that_is_away_is_no_outage_and_a_cause_names_no_later_fault():
    case = replace(HEALTHY, faults=(Fault("pause", "n1", 4, 9),), final_restart=True)
    assert "availability" in named(run_case(case, max_outage=1, time_limit=7.6).verdict, "held")
    cause = run_case(replace(case, shape="one node"), max_outage=1, explain=True).verdict["cause"]["text"]
    assert ("paused" in cause, "final restart" in cause) == (True, False)


@pytest.mark.heavy
def test_final_reads_that_are_still_converging_are_not_announced():
    outcome = run_case(replace(HEALTHY, seed=2, workloads=("set",), pauses_load=True), IdleReplica)
    events, experiment = outcome.history.events, Experiment(workload=("set",), read_mode="eventual")
    first_final = next(event.index for event in events if event.final)
    assert (outcome.verdict["verdict"], find_anomaly(experiment, events[: first_final + 60])) == ("valid", None)


def test_false_counts_as_an_attribute_of_a_client_and_its_defaults_replace_nothing():
    client = type("Cache", (Client,), {"durable": False, "generate": lambda self: 1})
    system = type("Slow", (ClientSystem,), {"convergence_timeout_s": 99})(client)
    assert (system.durable, system.convergence_timeout_s) == (False, 99)


def test_an_own_check_is_never_dropped_as_a_consequence():
    lost = Anomaly(kind="lost", text="a row is missing", details={"error": "mismatch"})
    results = [Result(checker="audit", verdict=Verdict.INVALID, anomalies=[lost])]
    assert _without_consequences(results) == results
