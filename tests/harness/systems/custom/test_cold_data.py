"""Cold data is loaded before the faults and counted on every node after them, here in the test's own memory."""

from collections import Counter

import pytest

import raftstorm
from raftstorm.checkers.cold_data import ColdData, Count, check_cold_data
from raftstorm.client import Client, Definite, NotLeader, Unsupported, fault
from raftstorm.harness.driver.load import cold_data
from raftstorm.harness.errors import BadInput
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.stored_verdict import decode_verdict
from tests.harness.systems.custom.dictionary import OPTIONS
from tests.virtual_time import FakeSystem


def store(count, load=lambda node: None):
    """`count` takes a node and the number of its call. The first call is before the faults."""
    data, calls = {}, Counter()

    class Store(Client):
        convergence_timeout_s = 0.2

        def read(self, key):
            return data.get(key)

        def write(self, key, value):
            data[key] = value

        def load_cold_data(self):
            assert not data
            load(self.node.name)

        def count_cold_data(self):
            calls[self.node.name] += 1
            return {"the table": (count(self.node.name, calls[self.node.name]), 1000)}

    return Store


def fail(error):
    raise error


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("client", "verdict", "words"),
    [
        (
            store(
                lambda node, call: 990 if (node, call) == ("n2", 2) else 1000,
                lambda node: node == "n2" or fail(NotLeader()),
            ),
            "valid",
            "2,000 entries were intact on n1 and n2",
        ),
        (
            store(lambda node, call: 990 if node == "n2" and call > 1 else 1000),
            "invalid",
            "n2 had 990 of 1,000 entries",
        ),
        (store(lambda node, call: 0), "unknown", "n1 lacked cold data even before the faults"),
        (store(lambda node, call: 1000 if call == 1 else fail(Definite("busy"))), "unknown", "could not be read: busy"),
        (store(lambda node, call: "many"), "unknown", "must return a dictionary of pairs"),
        (store(None, lambda node: fail(Unsupported("no MSET"))), "valid", "The run had no cold data"),
    ],
    ids=["lagging", "lost", "never-replicated", "unreadable", "malformed", "unsupported"],
)
def test_the_counts_decide(client, verdict, words, tmp_path):
    options = OPTIONS | {"nodes": 2, "load_shape": "cold-data"}
    found = raftstorm.run(system=FakeSystem(client), results=str(tmp_path), **options).verdict()
    assert found["verdict"] == verdict
    assert words in str(found)


@pytest.mark.virtual_time
@pytest.mark.parametrize("withdrawn", ["replication@n1", "convergence", "cold-data"])
def test_a_node_that_need_not_catch_up_may_lack_the_data(withdrawn, tmp_path):
    client = store(lambda node, call: 0 if node == "n1" and call > 1 else 1000)
    options = OPTIONS | {"nodes": 2, "load_shape": "cold-data", "not_promised": withdrawn}
    assert raftstorm.run(system=FakeSystem(client), results=str(tmp_path), **options).verdict()["verdict"] == "valid"


@pytest.mark.virtual_time
def test_no_loss_is_claimed_of_a_replica_that_was_never_seen_with_the_data(tmp_path, monkeypatch):
    client = store(lambda node, call: 1000 if node == "n1" else 0 if call > 1 else fail(Definite("loading")))
    monkeypatch.setattr(cold_data, "NS", 0)  # one attempt
    options = OPTIONS | {"nodes": 2, "load_shape": "cold-data"}
    found = raftstorm.run(system=FakeSystem(client), results=str(tmp_path), **options).verdict()
    assert (found["verdict"], "n2 could not be read: loading" in str(found)) == ("unknown", True)


@pytest.mark.virtual_time
def test_no_loss_is_claimed_of_a_single_node_that_never_had_the_data(tmp_path):
    options = OPTIONS | {"load_shape": "cold-data"}
    found = raftstorm.run(system=FakeSystem(store(lambda node, call: 400)), results=str(tmp_path), **options).verdict()
    assert (found["verdict"], "n1 lacked cold data even before the faults" in str(found)) == ("unknown", True)


@pytest.mark.virtual_time
def test_a_loss_after_maintenance_is_not_put_down_to_a_later_restart(tmp_path):
    vacuums = []

    class Vacuumed(store(lambda node, call: 990 if vacuums else 1000)):
        @fault(effects=[], opt_in=True)
        def vacuum(self):
            vacuums.append(self.node.name)

    schedule = tmp_path / "schedule.toml"
    schedule.write_text('[[fault]]\nat = 0.2\nfor = 0.2\nvariant = "one"\nkind = "vacuum"\n')
    options = OPTIONS | {
        "nemesis": "vacuum",
        "load_shape": "cold-data",
        "schedule": str(schedule),
        "final_restart": True,
    }
    found = raftstorm.run(system=FakeSystem(Vacuumed), results=str(tmp_path), **options).verdict()
    [after] = [each.after for group in failure_groups(RunInfo(), decode_verdict(found)) for each in group.evidence]
    assert "restart" not in after
    assert triggers.class_of(after) == triggers.MAINTENANCE
    assert triggers.NETWORK_OR_PROCESS in triggers.classes_in(after)  # the class that earlier releases stored


def test_the_shape_needs_both_methods(tmp_path):
    client = store(None)
    del client.count_cold_data
    with pytest.raises(BadInput, match="needs a client with the methods load_cold_data"):
        raftstorm.run(system=FakeSystem(client), results=str(tmp_path), load_shape="cold-data", **OPTIONS)


def test_a_run_that_never_counted_is_unknown_and_many_losses_are_summarized():
    assert check_cold_data(ColdData()).verdict == "unknown"
    counts = [Count("n1", f"index {number}", 9, 10) for number in range(5)]
    [anomaly] = check_cold_data(ColdData(counts=counts, after_restart=True)).anomalies
    assert anomaly.text.startswith("after the final restart, n1 had 9 of 10 entries intact in index 0")
    assert anomaly.text.endswith("and losses in 2 more parts")


@pytest.mark.parametrize(
    ("first", "last", "silent", "verdict"),
    [
        ("1a5 2b5", "1a5", [], "invalid"),
        ("1a5 2b5", "1a5 2b4", [], "invalid"),
        ("1a5 2a5", "1a5", [], "invalid"),
        ("1a5", "", [], "invalid"),
        ("1a5 2b5", "1a5 2a5", [], "invalid"),
        ("1a5 2b5", "1a5 1b5", [], "valid"),
        ("1a5 2a5", "1a7 2a3", [], "valid"),
        ("1a5 2a5 3b5", "1a5 2b5 3b5", [], "valid"),
        ("1a5", "2a5", ["1"], "valid"),
        ("1a5 2b5", "1a5", ["2"], "unknown"),
        ("1a5", "2a3", ["1"], "invalid"),
        ("1a5", "2a3 3a2", ["1"], "valid"),
        ("1a5 2a5", "3a3", ["1", "2"], "unknown"),
        ("1a5 2a5", "2a5", ["1"], "valid"),
    ],
)
def test_counts_are_compared_with_the_first(first, last, silent, verdict):
    """Each word has a node, a part and its entries."""
    first, last = ([Count(node, part, int(n), int(n)) for node, part, n in each.split()] for each in (first, last))
    assert check_cold_data(ColdData(first=first, counts=last, silent=silent)).verdict == verdict


@pytest.mark.virtual_time
def test_a_part_that_vanishes_is_lost(tmp_path):
    class Sharded(store(lambda node, call: call)):
        def count_cold_data(self):
            [(call, _)] = super().count_cold_data().values()
            return {} if call > 1 and self.node.name == "n2" else {self.node.name: (5, 5)}

    options = OPTIONS | {"nodes": 2, "load_shape": "cold-data"}
    [anomaly] = raftstorm.run(system=FakeSystem(Sharded), results=str(tmp_path), **options).verdict()["anomalies"]
    assert "n2 had 0 of 5 entries" in anomaly["text"]
