"""Complete runs of a system that promises only convergence."""

import json
import time
from math import inf

import pytest

import raftstorm
from raftstorm.client import parameter
from tests.command import RUN_NAME, command
from tests.virtual_time import FakeClient, FakeSystem

pytestmark = pytest.mark.virtual_time
OPTIONS = {"cluster": "local", "nodes": 3, "nemesis": "none", "time_limit": 2, "rate": 200, "keys": 1, "seed": 1}


class Leaderless(FakeClient):
    """A node sees the updates of the others half a second after a repair, if at all."""

    read_modes = ("eventual",)
    repairs = parameter(True)
    loses = parameter(False)
    convergence_timeout_s = parameter(30.0)

    def before_final_reads(self):
        if self.repairs:
            self.machine().disk["repaired"] = time.monotonic() + 0.5

    def write(self, key, value):
        self.machine().disk.setdefault(key, []).append((time.monotonic(), value))

    def set_read(self, key):
        nodes = self.nodes.values() if time.monotonic() > self.machine().disk.get("repaired", inf) else [self.node]
        return [value for _, value in sorted(each for node in nodes for each in node.control.disk.get(key, ()))]

    def read(self, key):
        return [None, *self.set_read(key)][-1]

    def set_add(self, key, element):
        if not (self.loses and element == 3):
            self.write(key, element)

    def counter_add(self, key, amount):
        self.write(key, amount)

    def counter_read(self, key):
        return sum(self.set_read(key))


def run(client=Leaderless, **options):
    path = raftstorm.run(system=FakeSystem(client), name=RUN_NAME, **OPTIONS | options).path
    return path, json.loads((path / "verdict.json").read_text())


def verdicts(verdict):
    return {row["checker"]: row["verdict"] for row in verdict["checkers"]}


def test_every_workload_waits_until_the_nodes_agree():
    path, verdict = run(final_restart=True)
    assert set(verdicts(verdict).values()) == {"valid"}
    assert {"set: convergent-set", "counter: convergent-counter", "register: read-consistency"} <= {*verdicts(verdict)}
    [agreement] = [row for row in verdict["checkers"] if row["checker"] == "replica-agreement"]
    assert agreement["details"]["converged_s"] >= 0.5
    assert f"All nodes agreed within {agreement['details']['converged_s']:.1f} s of healing." in verdict["tested"]
    assert all(step["done"] for step in json.loads((path / "run.json").read_text())["steps"])
    events = [*map(json.loads, (path / "history.jsonl").read_text().splitlines())]
    assert {event.get("read") for event in events} == {None, "eventual"}
    assert {event.get("node") for event in events if event.get("final")} == {None, "n1", "n2", "n3"}
    assert command("check", str(path / "history.jsonl")) != 1


def test_nodes_that_never_converge_are_named():
    _, verdict = run(workload="set", final_restart=True, param={"repairs": False, "convergence_timeout_s": 0.5})
    anomaly = next(each for each in verdict["anomalies"] if each["kind"] == "diverged" and each["key"] == "set0")
    assert float(anomaly["text"].split()[0]) >= 0.5
    assert all(f"{node} lacked" in anomaly["text"] for node in ("n1", "n2", "n3"))
    assert not any("agreed" in sentence for sentence in verdict["tested"])
    assert "skipped-steps" in {gap["kind"] for gap in verdict["gaps"]}


def test_a_lost_add_is_an_anomaly_although_the_nodes_agree():
    _, verdict = run(workload="set", param={"loses": True, "convergence_timeout_s": 1.0})
    assert verdicts(verdict)["replica-agreement"] == "valid"
    assert {(each["kind"], each["details"]["element"]) for each in verdict["anomalies"]} == {("lost", 3)}


def test_stale_reads_are_not_taken_for_linearizable_ones():
    class Stale(Leaderless):
        read_modes = ("stale",)

    assert set(verdicts(run(Stale, workload="set")[1]).values()) == {"valid"}


def test_the_same_system_is_not_linearizable():
    assert run(workload="set", check_reads_as="linearizable")[1]["verdict"] == "invalid"
