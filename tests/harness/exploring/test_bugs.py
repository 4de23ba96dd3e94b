"""Which failures of a search are one bug, in which order bugs are listed, and which is reduced next."""

import msgspec
import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.exploring.bugs import DELETED_VALUE, Reduction, bugs_to_report, list_bugs, next_to_reduce
from raftstorm.harness.exploring.real_search.reach import Played, Reach
from raftstorm.harness.exploring.trial import Finding, Outcome
from raftstorm.results.nightly.journal_entry import ShortSchedule

SYMPTOMS = {
    "crash": {"checker": "server-exits", "kind": "node-failed", "rule": "nodes-keep-running", "site": "crash"},
    "dead": {
        "checker": "exits",
        "kind": "node-failed",
        "rule": "nodes-keep-running",
        "site": "dead",
        "cannot_restart": True,
    },
    "vague": {"checker": "lost-workload: checker", "kind": "not-linearizable"},
    "sibling": {"checker": "lost-workload: checker", "kind": "sibling"},
    "stuck": {"checker": "recovery", "kind": "stuck-node"},
}


def finding(name, after="", group=0):
    fields = SYMPTOMS.get(name, {"checker": f"{name}-workload: checker", "kind": name})
    circumstances = ("no fault",) if after == "none" else ("fault", *filter(None, [after]))
    return Finding(text=name, after=(circumstances,), group=group, **fields)


def runs(*descriptions):
    """Each run is written as its symptoms, such as "lost/failover stale"."""
    return [
        Outcome(
            number=number,
            seed=number,
            verdict=Verdict.INVALID,
            findings=tuple(
                finding(*word.replace("_", " ").split("/")[:2], group=at + 1) for at, word in enumerate(text.split())
            ),
        )
        for number, text in enumerate(descriptions)
    ]


def reduced(name, episode, circumstance, *, strict=False, source=0, **others):
    failure = finding(name).failure
    symptoms = tuple((finding(each).failure, share) for each, share in {name: 1.0, **others}.items())
    schedule = ShortSchedule(
        failure=failure, text="", options={}, size="", failed=5, runs=5, episodes=(episode,),
        circumstances=("fault", *circumstance.split("+")), symptoms=symptoms, needs_strict_power=strict,
        needs_only_absence=circumstance in ("partition", "pause"),
    )  # fmt: skip
    return Reduction(source=source, failure=failure, schedule=schedule)


def listing(outcomes, reductions, lister=list_bugs):
    bugs = lister(outcomes, reductions)
    names = ["+".join(each.site or each.kind for each in bug.main_symptoms) for bug in bugs]
    doubts = [f"={bugs.index(bug.possibly_same_as) + 1}?" if bug.possibly_same_as else "" for bug in bugs]
    return " ".join(f"{name}:{len(bug.outcomes)}{doubt}" for name, bug, doubt in zip(names, bugs, doubts, strict=True))


LOST = reduced("lost", "isolate", "failover", low=0.8)
CRASH_AND_LOW = reduced("crash", "isolate", "failover", low=0.4, stale=0.4)


@pytest.mark.parametrize(
    ("outcomes", "reductions", "listed"),
    [
        (["lost low crash"], [], "lost:1 low:1=1? crash:1"),
        (["crash stuck"], [], "crash:1 stuck-node:1=1?"),
        (["dead/power_failure", "dead/disk_fault"], [reduced("dead", "tear", "power failure")], "dead:2"),
        (["dead/power_failure", "dead/none"], [reduced("dead", "tear", "power failure")], "dead:1=2? dead:1"),
        (
            ["dead/disk_fault"],
            [reduced("dead", "tear", "power failure"), reduced("dead", "eio", "disk fault")],
            "dead:1",
        ),
        (["low/failover"], [reduced("crash", "vote", "failover", low=1), LOST], "lost+low:1 crash:0"),
        (["lost/restart", "dead/restart"], [reduced("lost", "kill", "restart", dead=0.5)], "lost:1 dead:1=1?"),
        (["lost/restart", "dead/restart"], [reduced("lost", "kill", "restart", dead=1)], "lost+dead:2"),
        (["crash/failover", "low/failover"], [CRASH_AND_LOW], "low:1=2? crash:1"),
        (["crash/failover", "low/failover"], [reduced("crash", "vote", "failover", low=1)], "crash+low:2"),
        (
            ["crash/failover", "low/failover"],
            [reduced("crash", "vote", "failover", low=1), reduced("lost", "isolate", "failover", low=0.2)],
            "lost+low:1 crash:1",
        ),
        (["lost stuck"], [], "lost:1 stuck-node:1=1?"),
        (["lost stuck", "stuck"], [], "lost:1 stuck-node:2"),
        (["lost", "low", "lost"], [], "lost:2 low:1"),
        (["lost/failover", "lost/none"], [], "lost:1 lost:1=1?"),
        (["lost/failover low/failover", "low/failover"], [LOST], "lost+low:2"),
        (["lost/failover", "lost/restart"], [LOST], "lost:1 lost:1=1?"),
        (["lost/failover", "lost/restart"], [reduced("lost", "kill", "failover+restart")], "lost:2"),
        (["lost/failover", "low/failover"], [LOST, reduced("crash", "vote", "failover", low=1)], "lost+low:2 crash:0"),
        (["lost/failover", "lost/packets"], [LOST], "lost:2"),
        (["lost/failover", "lost/none"], [LOST], "lost:1=2? lost:1"),
        (["lost/failover stale/failover"], [LOST], "lost:1 stale:1=1?"),
        (["lost/failover vague/failover"], [LOST], "lost+not-linearizable:1"),
        (["lost/failover", "vague/failover"], [LOST], "lost:1 not-linearizable:1"),
        (["low/failover vague/failover"], [LOST], "lost+low:1 not-linearizable:1=1?"),
        (["low/failover vague/restart"], [reduced("low", "isolate", "failover", vague=1)], "low+not-linearizable:1"),
        (["low/failover vague/restart"], [reduced("low", "lag", "failover", vague=0.6)], "low:1 not-linearizable:1=1?"),
        (
            ["low/failover", "vague/restart"],
            [reduced("low", "lag", "failover", vague=1)],
            "low:1 not-linearizable:1=1?",
        ),
        (["lost/failover sibling/failover"], [LOST], "lost:1 sibling:1=1?"),
        (
            ["lost/failover sibling/failover vague/failover", "lost/failover"],
            [LOST, reduced("sibling", "lag", "failover")],
            "lost:2 sibling+not-linearizable:1",
        ),
        (["lost/failover", "lost/none"], [reduced("lost", "", "no fault")], "lost:2"),
        (["lost/failover", "lost/restart"], [LOST, reduced("lost", "kill", "restart")], "lost:1 lost:1=1?"),
        (["lost/partition", "lost/restart"], [reduced("lost", "lag", "partition")], "lost:2"),
        (["lost/partition", "lost/none"], [reduced("lost", "lag", "partition")], "lost:1=2? lost:1"),
        (["lost/restart"], [reduced("lost", "kill", "restart"), reduced("lost", "lag", "pause")], "lost:1"),
        (["lost/failover", "lost/failover"], [LOST, reduced("lost", "pause", "failover")], "lost:2"),
        (["lost/failover", "stale/failover"], [LOST, reduced("stale", "isolate", "failover")], "lost+stale:2"),
        (["lost/failover", "stale/failover"], [LOST, reduced("stale", "lag", "failover")], "lost:1 stale:1"),
        (["lost/failover", "low/failover"], [LOST, reduced("low", "lag", "failover", lost=0.6)], "lost+low:2"),
        (["lost/failover", "low/failover"], [LOST, reduced("low", "lag", "failover", lost=0.2)], "lost:1 low:1=1?"),
        (
            ["lost/failover", "low/failover"],
            [reduced("lost", "isolate", "failover", low=0.2), reduced("low", "kill", "failover", lost=0.8)],
            "lost+low:2",
        ),
        (["lost/failover", "stale/failover"], [LOST, reduced("stale", "lag", "failover", lost=1)], "lost:1 stale:1=1?"),
    ],
)
def test_symptoms_are_one_bug_only_if_an_experiment_says_so(outcomes, reductions, listed):
    assert listing(runs(*outcomes), reductions) == listed


@pytest.mark.parametrize(
    ("outcomes", "reductions", "listed"),
    [
        (["lost/failover a/failover b/failover", "b/failover"], [LOST], "lost:1 b+a:2=1?"),
        (["lost/failover a/failover", "lost/failover b/failover"], [LOST], "lost:2 a+b:2=1?"),
        (["low/failover vague/failover a/failover", "vague/failover"], [LOST], "lost+low:1 a+not-linearizable:2=1?"),
        (["lost/failover a/failover b/failover", "b/failover c/failover"], [LOST], "lost:1 b+a:2=1? c:1=2?"),
        (["lost/failover a/failover b/failover", "b/failover", "b/failover", "a/failover c/failover"], [LOST],
         "lost:1 b+a:4=1? c:1=2?"),
        (["lost/failover a/failover", "b/failover"], [LOST], "lost:1 a:1=1? b:1"),
        (["lost/failover a/failover stuck/failover"], [LOST], "lost:1 a+stuck-node:1=1?"),
        (["lost/failover a/failover stuck/failover", "stuck/failover"], [LOST], "lost:1 a:1=1? stuck-node:2"),
        (["lost/failover a/failover crash/failover"], [LOST], "lost:1 a:1=1? crash:1"),
        (["lost/failover a/failover", "lost/none"], [LOST], "lost:1=2? lost:1 a:1=2?"),
        (["lost a b"], [], "lost:1 a:1=1? b:1=1?"),
    ],
)  # fmt: skip
def test_undecided_symptoms_around_one_reduced_bug_share_an_entry(outcomes, reductions, listed):
    assert listing(runs(*outcomes), reductions, bugs_to_report) == listed


@pytest.mark.parametrize(
    ("produced", "seen", "entries"),
    [
        ("element-of-failed-add", "read-of-failed-write", 1),
        ("counter-too-high", "counter-too-low", 1),
        ("counter-too-high", "read-of-failed-write", 2),
    ],
)
def test_a_schedule_accounts_for_another_name_of_the_same_wrong_behavior(produced, seen, entries):
    outcomes = runs("lost/failover", f"{seen}/failover")
    assert len(list_bugs(outcomes, [reduced("lost", "isolate", "failover", **{produced: 0.8})])) == entries


@pytest.mark.parametrize(
    ("produced", "failed_delete", "listed"),
    [
        ("element-of-failed-add", True, "element-of-failed-add+lost:2"),
        ("element-of-failed-add", False, "element-of-failed-add:1 lost:1"),
        ("low", True, "low:1 lost:1"),
    ],
)
def test_a_value_whose_delete_was_refused_joins_a_bug_that_applies_failed_writes(produced, failed_delete, listed):
    first, second = runs(f"{produced}/failover", "lost/restart")
    missing = msgspec.structs.replace(second.findings[0], failed_delete=failed_delete)
    outcomes = [first, msgspec.structs.replace(second, findings=(missing,))]
    assert listing(outcomes, [reduced(produced, "isolate", "failover")]) == listed


def strike(action, point, detail=""):
    return {f"{action} at {point}{detail}": 1, f"any strike at {point}": 2, f"{action} faults": 3}


def unreadable_file(number, labels):
    failure = msgspec.structs.replace(finding("dead", "power failure"), site="bad header", episode=0)
    reach = Reach(seconds=9, episodes=(Played("crash", "strike", 1.0, complete=True, labels=labels),))
    return Outcome(number=number, seed=number, verdict=Verdict.INVALID, findings=(failure,), reach=reach)


@pytest.mark.parametrize(
    ("strikes", "listed"),
    [
        ([strike("power", "sync vote")], "dead+bad header:1"),
        ([strike("power", "sync log"), strike("power", "sync vote")], "dead+bad header:2"),
        ([strike("power", "sync log")], "bad header:1"),
        ([strike("eio", "sync vote")], "bad header:1"),
    ],
)
def test_failed_restarts_after_one_kind_of_fault_at_one_moment_are_one_bug(strikes, listed):
    torn = reduced("dead", "tear", "power failure")
    schedule = msgspec.structs.replace(torn.schedule, labels=strike("power", "sync vote", " (unsynced: truncation)"))
    outcomes = [unreadable_file(number, labels) for number, labels in enumerate(strikes)]
    assert listing(outcomes, [msgspec.structs.replace(torn, schedule=schedule)], bugs_to_report) == listed


def test_bugs_rank_by_harm_then_by_their_trigger_and_strict_power_comes_last():
    outcomes = runs(
        "name/power_failure", "stuck/none", "crash", "dead", "a/disk_fault", "b/power_failure", "c", "d/none"
    )
    strict = reduced("name", "power", "power failure", strict=True)
    assert listing(outcomes, [strict]) == "d:1 c:1 b:1 a:1 dead:1 crash:1 stuck-node:1 name:1"


def failed_attempt(name, source):
    return Reduction(source=source, failure=finding(name).failure, trials=3)


@pytest.mark.parametrize(
    ("outcomes", "reductions", "chosen"),
    [
        (["crash", "lost"], [], ("lost", 1)),
        (["stale", "lost", "lost"], [], ("lost", 1)),
        (["lost/failover", "lost"], [], ("lost", 1)),
        (["lost", "lost", "crash"], [failed_attempt("lost", 0)], ("crash", 2)),
        (["lost", "lost"], [failed_attempt("lost", 0)], ("lost", 1)),
        (["lost"] * 3, [failed_attempt("lost", 0), failed_attempt("lost", 1)], None),
        (["lost/failover low/failover", "lost/failover"], [LOST], None),
        (["lost/failover", "lost/restart"], [LOST], ("lost", 1)),
        (["lost/failover", "low/failover"], [LOST], ("low", 1)),
        (["lost/failover low/failover"], [reduced("lost", "isolate", "failover", low=0.2)], ("low", 0)),
        (["lost/failover", "low/failover", "stuck"], [LOST], ("stuck", 2)),
        (["stale/failover lost/failover", *["low/failover"] * 2], [LOST], ("stale", 0)),
        (["stale/failover crash/failover", *["low/failover"] * 2], [CRASH_AND_LOW], ("low", 1)),
        (["lost/failover", "low/failover stuck"], [LOST], ("low", 1)),
    ],
)
def test_the_worst_failure_without_a_schedule_is_reduced_first(outcomes, reductions, chosen):
    found = next_to_reduce(list_bugs(runs(*outcomes), reductions), reductions, 2)
    assert (found and (found.finding.text, found.outcome.number)) == chosen


def test_a_symptom_that_a_run_shows_with_and_without_a_fault_is_one_bug_that_needs_none():
    both = msgspec.structs.replace(finding("lost"), after=(("fault", "kill"), ("no fault",)))
    [bug] = list_bugs([Outcome(seed=1, verdict=Verdict.INVALID, findings=(both,))])
    assert bug.circumstance == "no fault"


def with_deleted_value(outcome):
    findings = [msgspec.structs.replace(each, checker="register: checker") for each in outcome.findings]
    deleted = [msgspec.structs.replace(each, kind=DELETED_VALUE) for each in findings]
    return msgspec.structs.replace(outcome, findings=(*findings, *deleted))


def test_a_deleted_value_that_returns_is_one_bug_under_any_name_and_gets_a_schedule_of_its_own():
    failover, *others = runs("lost/failover", "stale/failover", "missing/restart")
    outcomes = [failover, *map(with_deleted_value, others)]
    assert listing(outcomes, []) == "stale+missing:2 lost:1"
    stale, deleted = (each.failure for each in outcomes[1].findings)
    symptoms = ((stale, 1.0), (deleted, 1.0))
    # The schedule for the lost write makes a replica lag, and so shows the deleted value too.
    both = msgspec.structs.replace(LOST.schedule, symptoms=(*LOST.schedule.symptoms, *symptoms))
    reductions = [msgspec.structs.replace(LOST, schedule=both)]
    assert next_to_reduce(list_bugs(outcomes, reductions), reductions, 2).specific == deleted
    assert [bug.is_unexplored for bug in list_bugs(outcomes[:2], reductions)] == [True]

    own = msgspec.structs.replace(both, failure=stale, specific=deleted)
    reductions.append(Reduction(source=1, failure=stale, schedule=own))
    assert listing(outcomes, reductions) == "lost:1 stale+missing:2=1?"
    assert not any(bug.is_unexplored for bug in list_bugs(outcomes, reductions))
    assert next_to_reduce(list_bugs(outcomes, reductions), reductions, 2) is None

    reductions[-1] = Reduction(source=1, failure=stale, schedule=msgspec.structs.replace(own, failed=0, runs=0))
    assert next_to_reduce(list_bugs(outcomes, reductions), reductions, 2).outcome.number == 2


def test_a_deleted_value_that_returns_keeps_its_entry_while_it_is_undecided():
    mixed, deleted = runs("lost/failover a/failover b/failover", "lost/failover")
    both = msgspec.structs.replace(mixed, findings=(*mixed.findings, finding(DELETED_VALUE, "failover", group=3)))
    assert listing([both, deleted], [LOST], bugs_to_report) == "lost:2 b:1=1? a:1=1?"


def test_a_run_with_a_plain_background_is_reduced_first():
    reaches = (Reach(seconds=9, background="trickle"), None, Reach(seconds=9))
    outcomes = [
        msgspec.structs.replace(run, reach=reach) for run, reach in zip(runs(*["lost"] * 3), reaches, strict=True)
    ]
    assert [next_to_reduce(list_bugs(outcomes[:count]), [], 2).outcome.number for count in (2, 3)] == [1, 2]


def test_a_run_with_few_episodes_is_reduced_first():
    reaches = [Reach(seconds=9, episodes=(Played("", "kill", 1, True),) * count) for count in (7, 4, 9)]
    outcomes = [
        msgspec.structs.replace(run, reach=reach) for run, reach in zip(runs(*["lost"] * 3), reaches, strict=True)
    ]
    assert next_to_reduce(list_bugs(outcomes), [], 2).outcome.number == 1


def test_an_unclassified_violation_is_reduced_after_a_rarer_one_that_has_a_kind():
    assert next_to_reduce(list_bugs(runs("vague", "vague", "stale")), [], 2).finding.text == "stale"
