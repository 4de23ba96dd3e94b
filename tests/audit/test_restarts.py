"""A loss in the final restart is found at every level, and an old snapshot is not taken for one."""

from dataclasses import replace

import pytest

from raftstorm.harness.plugins.system import Response
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.summary import summary
from tests.audit.restarts import GRADED, SUBJECTS, Restart, Store, StoreSession, draw, mistake, outcomes, run

pytestmark = pytest.mark.heavy

LOST = ("invalid", "violated", "violated")


def judged(restart, store=Store, **options):
    return outcomes(run(restart, store, **options).verdict, "durability", restart.workload)


@pytest.mark.parametrize(
    "seeds",
    [(1, 4, 14, 64, 66, 67, 123, 127), pytest.param(range(3 * len(SUBJECTS)), marks=pytest.mark.slow)],
    ids=["few", "all"],
)
def test_the_verdict_is_what_the_store_did(seeds):
    assert [(restart, wrong) for restart in map(draw, seeds) if (wrong := mistake(restart)[1])] == []


@pytest.mark.parametrize("workload", GRADED)
def test_only_reading_again_tells_an_old_snapshot_from_a_loss(workload):
    old = Restart(1, workload, "serializable", "linearizable", old_for_s=10)
    assert judged(old) == ("valid", "held", "held")
    assert judged(replace(old, level="strict-serializable")) == ("invalid", "not checked", "violated")
    verdict = run(replace(old, loses="everything"), explain=True).verdict
    assert outcomes(verdict, "durability", workload) == LOST
    assert "after all nodes had crashed" in summary(decode_verdict(verdict), width=400).lower()


def test_a_withdrawn_promise_is_not_waited_for_and_hides_no_other():
    restart = Restart(1, "append", "serializable", "linearizable", "half")
    outcome = run(restart, not_promised=("durability",))
    assert (outcome.verdict["verdict"], outcome.run["run_seconds"] < 10) == ("valid", True)
    assert judged(restart, not_promised=("append",)) == ("invalid", "violated", "not promised")


class Overwriting(StoreSession):
    """Acknowledges some updates that have no effect, as if a concurrent or an earlier one had replaced them."""

    async def transact(self, steps):
        data, store = self.system.versions[-1].data, self.system
        if steps[0][0] == "w" and len(steps) == 1 and steps[0][1] in data:
            return Response(value=steps)
        return await super().transact(steps[:-1] if steps[-1][0] == "add" and store.rng.random() < 0.1 else steps)


@pytest.mark.parametrize(("workload", "level"), [("rw-register", "serializable"), ("bank", "read-committed")])
def test_updates_that_the_level_lets_vanish_are_neither_lost_nor_kept(workload, level):
    store = type("Overwrites", (Store,), {"session_class": Overwriting})
    restart = Restart(4, workload, level, "linearizable")
    assert judged(restart, store, keys=12) == ("valid", "not checked", "held")
    assert judged(replace(restart, loses="everything"), store, keys=12) == LOST


def test_an_earlier_anomaly_does_not_hide_a_loss():
    class Forgets(Store):
        def snapshot(self, mode):
            if 2 < self.now_s < 2.5:
                return self.versions[-1].data | {"set0": []}
            return self.versions[-1].data

    restart = Restart(1, "set", None, "linearizable")
    assert judged(restart, Forgets) == ("invalid", "not checked", "violated")
    assert judged(replace(restart, loses="everything"), Forgets) == LOST


@pytest.mark.parametrize("lag_s", [2, 100])
def test_stale_registers_beside_linearizable_reads_get_the_time_to_converge(lag_s):
    verdict = run(Restart(1, "register", None, "stale", lag_s=lag_s, shape="symmetric"), keys=1).verdict
    assert verdict["verdict"] == ("valid" if lag_s == 2 else "invalid")


@pytest.mark.parametrize("workload", [GRADED[0], *(pytest.param(each, marks=pytest.mark.slow) for each in GRADED[1:])])
@pytest.mark.parametrize(
    ("nodes", "for_s", "withdrawn", "blamed"),
    [({"n2"}, 1000, (), {"n2"}), ({"n1", "n2"}, 5, (), set()), ({"n3"}, 1000, ("convergence@n3",), set())],
)
def test_a_node_that_stays_empty_has_not_converged(workload, nodes, for_s, withdrawn, blamed):
    class Emptied(StoreSession):
        async def view(self, mode=None):
            data, store = await super().view(mode), self.system
            is_empty = store.old is not None and self.node in nodes and store.now_s < store.old_until_s + for_s
            return {} if is_empty else data

    restart = Restart(1, workload, "serializable", "linearizable", shape="symmetric")
    verdict = run(restart, type("Empties", (Store,), {"session_class": Emptied}), not_promised=withdrawn).verdict
    assert {each["details"]["node"] for each in verdict["anomalies"] if each["promise"] == "convergence"} == blamed
    assert outcomes(verdict, "durability") == (("invalid", "not checked") if blamed else ("valid", "held"))
