"""A plan follows from its request and its facts, and an attempt that teaches a fact is followed by another."""

from dataclasses import replace

import pytest

from raftstorm.harness.backends.local import faulty_disk
from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.errors import CannotRun, DiskUnusable, FixedClock, NameTaken, WrongGuess
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.run.resolution import resolve, skipped_faults
from raftstorm.harness.run.restarts import RuledOut, with_restarts

WRONG_GUESS = WrongGuess(["the client works on n1:81"], [], {})
NAME_TAKEN = NameTaken("it")
NO_DISK = DiskUnusable("It cannot be mounted.")


@pytest.fixture(autouse=True)
def with_faulty_disks(monkeypatch):
    monkeypatch.setattr(LocalBackend, "unavailable", dict)
    monkeypatch.setattr(faulty_disk, "unavailable_reason", lambda: None)


def plan_for(**options):
    return read_plan({"cluster": "local"}, options)


def plan_after(plan, *errors):
    """Returns the plan of the attempt that follows those with these errors."""
    remaining = list(errors)

    def attempt(plan):
        if remaining:
            raise remaining.pop(0)
        return plan

    return with_restarts(attempt, plan, echo=bool)


@pytest.mark.parametrize("options", [{}, {"nemesis": "all"}, {"nemesis": "kill"}, {"scenario": "all"}])
def test_the_same_request_and_facts_give_the_same_options(options):
    plan = plan_for(**options).with_options(seed=7)
    assert resolve(plan.request, plan.facts).experiment == plan.experiment


@pytest.mark.parametrize("options", [{}, {"nemesis": "all"}, {"scenario": "all"}])
def test_faults_that_nobody_named_are_left_out_if_they_cannot_work(options):
    plan = plan_for(**options)
    again = resolve(plan.request, replace(plan.facts, disk_problem="it is full", clock_problem="it was adopted"))
    assert plan.kinds.keys() >= {"power", "clock"}
    assert again.kinds.keys() == plan.kinds.keys() - {"power", "disk", "clock"}
    assert (again.faulty_disks, again.experiment.workload) == (False, plan.experiment.workload)
    assert "power" in skipped_faults(again)["it is full"]


def test_a_named_fault_that_cannot_work_rules_out_the_request():
    plan = plan_for(nemesis=plan_for().experiment.nemesis)
    with pytest.raises(FixedClock, match="Clock faults cannot work here, because it was adopted"):
        resolve(plan.request, replace(plan.facts, clock_problem="it was adopted"))


@pytest.mark.parametrize(
    "entry",
    [
        '[[fault]]\nat = 1\nfor = 1\nkind = "kill"\nnodes = ["n5"]\n',
        '[[fault]]\nat = 1\nfor = 1\nkind = "partition"\ngroups = [["n1"], ["n5"]]\n',
        '[[operation]]\nat = 1\nprocess = 0\nf = "read"\nkey = "r0"\nnode = "n5"\n',
    ],
)
def test_a_schedule_for_a_service_that_is_no_node_is_ruled_out_with_the_correction(entry, tmp_path, monkeypatch):
    schedule = tmp_path / "schedule.toml"
    schedule.write_text(entry)
    plan = plan_for(schedule=str(schedule))
    monkeypatch.setattr(LocalBackend, "node_names", lambda _: ["n1", "n2"])
    with pytest.raises(RuledOut, match="The schedule names n5, which is no node") as raised:
        plan_after(plan, WrongGuess([], ["n1", "n2"], {}))
    assert raised.value.facts.correction.services == ("n1", "n2")


@pytest.mark.parametrize("errors", [(NAME_TAKEN, WRONG_GUESS, NO_DISK), (NO_DISK, WRONG_GUESS, NAME_TAKEN)])
def test_the_last_attempt_has_the_whole_request_and_every_fact(errors):
    first = plan_for().with_options(seed=7).with_request(command="raftstorm it", keeps_sources=True)
    last = plan_after(first, *errors)
    assert (last.request, last.experiment.seed, last.faulty_disks) == (first.request, 7, False)
    assert (last.facts.free_name[:3], last.facts.correction.changes) == ("it-", WRONG_GUESS.changes)


@pytest.mark.parametrize(
    ("options", "errors"),
    [
        ({}, [WRONG_GUESS, WRONG_GUESS]),
        ({}, [NAME_TAKEN, NAME_TAKEN]),
        ({}, [NO_DISK, NO_DISK]),
        ({}, [CannotRun("There is no engine.")]),
        ({"keep": True}, [NAME_TAKEN]),
        ({"nemesis": "power"}, [NO_DISK]),
        ({"sync-delay": "10ms"}, [NO_DISK]),
    ],
)
def test_an_error_from_which_nothing_can_be_learnt_is_raised(options, errors):
    with pytest.raises(CannotRun) as raised:
        plan_after(plan_for(**options), *errors)
    assert raised.value is errors[-1]
