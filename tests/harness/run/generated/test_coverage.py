"""A run tests every node and each kind of fault, or says what it did not."""

from dataclasses import replace
from itertools import pairwise, product

import pytest

from raftstorm.checkers.cluster.fault_intervals import injected_faults
from raftstorm.harness.driver.real_steps import MISSING_KIND_S
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.results.model.fault_intervals import pair
from raftstorm.results.model.isolation import cut_links
from tests.harness.run.generated import wrong_node
from tests.harness.run.generated.cases import Case, Fault
from tests.harness.run.generated.running import run_case
from tests.harness.run.generated.system import System

pytestmark = pytest.mark.heavy

CASE = Case(1, "primary", ("register",), (Fault("kill", "n1", 4, 2),), final_restart=False, standbys_read=False)


@pytest.mark.parametrize(
    "seeds", [(0, 25, 64, 70, 108, 139, 193), pytest.param(range(200), marks=pytest.mark.slow)], ids=["few", "all"]
)
def test_a_node_that_wrongly_serves_one_operation_is_found(seeds):
    assert list(filter(None, map(wrong_node.mistake, seeds))) == []


@pytest.mark.parametrize("concurrency", [3, 4, 6])
def test_a_light_load_reaches_every_node_and_stays_mostly_on_the_leader(concurrency):
    outcome = run_case(replace(CASE, concurrency=concurrency), rate=15, time_limit=25)
    healed_ns, end_ns = injected_faults(outcome.history.nemesis)[0].until_ns, outcome.run["phases"][0]["end"]
    load = [op for op in outcome.history.operations if healed_ns < op.invoke.time < end_ns]
    for route in product(CASE.servers, ("read", "write", "cas")):
        times_ns = [healed_ns, *(op.invoke.time for op in load if (op.node, op.f) == route), end_ns]
        assert max(later - earlier for earlier, later in pairwise(times_ns)) < 4e9
    assert "n1" in [op.node for op in load[:4]]
    assert sum(op.node == "n2" for op in load) > 0.6 * len(load)
    assert outcome.verdict["gaps"] == []


@pytest.mark.parametrize(("works_from_s", "verdict"), [(8.5, "valid"), (1000, "unknown")])
def test_a_kind_of_fault_that_never_took_effect_is_tried_alone_under_load(works_from_s, verdict):
    class Obstructed(System):
        async def pause(self, names):
            return Evidence.refused("busy") if self.down or self.now_s < works_from_s else await super().pause(names)

    outcome = run_case(replace(CASE, shape="symmetric", faults=()), Obstructed, nemesis=("kill", "pause"), time_limit=8)
    assert outcome.verdict["verdict"] == verdict
    assert 8 < outcome.run["phases"][0]["end"] / 1e9 < 8 + MISSING_KIND_S
    last = injected_faults(outcome.history.nemesis)[-1]
    assert (last.kind == "pause") == (verdict == "valid")
    attempt_ns = max(event.time for event in outcome.history.nemesis if event.f == "pause")
    assert any(attempt_ns - 1e9 < op.invoke.time <= attempt_ns for op in outcome.history.operations)


@pytest.mark.parametrize("attempt", [1, 2])
def test_a_fault_that_ended_early_is_claimed_only_up_to_its_last_evidence(attempt):
    """A second attempt to heal a fault finds what the first one has done."""

    class Reloaded(System):
        attempts = 0

        async def resume(self, names):
            await super().resume(names)
            self.attempts += 1
            return Evidence(effective=self.attempts > 1, lapsed="no rules" if self.attempts >= attempt else None)

    outcome = run_case(replace(CASE, faults=(Fault("partition", "n1", 4, 2),)), Reloaded)
    [fault] = pair(outcome.history.nemesis)
    assert bool(cut_links([fault], fault.end.time - 1)) == (attempt == 2)
    assert (
        f"no rules. It was last seen to hold at {fault.begun.time / 1e9:.1f} s" in str(outcome.verdict["gaps"])
    ) == (attempt == 1)
