"""The verdict on an application's progress, for small histories. Times are in seconds, and the limit is 10."""

from dataclasses import replace

import msgspec
import pytest

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.checkers.coverage.liveness import without_overloaded
from raftstorm.checkers.coverage.run_outline import PlannedStep, RunOutline
from raftstorm.checkers.events import FINAL_RESTART, NEMESIS, Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.overload import SchedulingDelay
from raftstorm.checkers.units import NS
from raftstorm.harness.checking.progress import ProgressCheck
from raftstorm.harness.driver.coordinator import FINAL_READS
from raftstorm.results.analysis.cause.evidence import Evidence
from tests.results.cause.story import done, fault, replaced

MAIN_S = 20
NEVER = 999
STUCK = {1: 2, 5: NEVER}
OVERTAKEN = {1: 2, 5: NEVER, 7: 8}


def kill(begin, end, name="f1", node="db"):
    return fault("kill", begin * 1000, end * 1000, name, targets=[node])


def read(second, value, key="s"):
    events = done(second * 1000, second * 1000 + 1, "read", value, index=None, key=key, read="eventual", process=1)
    return [msgspec.structs.replace(event, final=second > MAIN_S) for event in events]


def check(jobs, *others, end=25, finished=True, limit_s=10, polls=(), delay=None):
    """`jobs` maps the second in which each request is accepted to the second from which reads show it."""
    events = [event for group in others for event in group]
    for accepted in jobs:
        events += done(accepted * 1000 + 10, accepted * 1000 + 20, "add", accepted, index=None, key="s")
    for second in range(end + 1):
        events += read(second, [job for job, shown in jobs.items() if shown <= second])
    events.sort(key=lambda event: event.time)
    history = History([replaced(event, index) for index, event in enumerate(events)])
    outline = RunOutline(
        main=(0, MAIN_S * NS + NS // 2),
        steps=[PlannedStep(FINAL_READS, done=finished)],
        recovery=RecoveryTerms(15, work_limit_s=limit_s),
        delay=delay,
    )
    return ProgressCheck(replace(Recording(history), statuses=polls), outline, Evidence.of(history))


def outcome(progress, has_crashed=False):
    if (result := progress.result(has_crashed=has_crashed)) is None:
        return "valid", ""
    result = without_overloaded(result, progress.recording.history, progress.run)
    texts = [*(anomaly.text for anomaly in result.anomalies), result.reason, *result.details.get("warnings", ())]
    return result.verdict, " ".join(filter(None, texts))


@pytest.mark.parametrize("jobs", [{1: 2, 5: 6}, {1: 2, 5: 9}, OVERTAKEN])
def test_short_pauses_and_lost_requests_are_not_reported(jobs):
    assert outcome(check(jobs)) == ("valid", "")


def test_a_run_without_accepted_work_has_no_result():
    assert check({}).result(has_crashed=False) is None


@pytest.mark.parametrize(
    ("jobs", "faults", "words"),
    [
        (STUCK, [], "work stopped at 1.0 s, and had not resumed 24 s later; 1 accepted request was waiting"),
        (STUCK, [kill(3, 8)], "work stopped at 3.0 s, when db was stopped, and had not resumed 17 s after db returned"),
        (STUCK, [fault("pause", 3000, 8000, targets=["db"])], "17 s after the last fault ended"),
        (STUCK, [fault("kill", 3000, 8000, targets=["db", "web"])], "17 s after the last fault ended"),
        ({6: 7, 9: NEVER}, [kill(1, 2)], "work stopped at 6.0 s, and had not resumed 19 s later"),
        ({1: 2, 5: 19}, [], "(the limit is 10 s). Work resumed by 19.0 s, and nothing was lost"),
        ({1: 2, 5: 19}, [kill(17, 18, node="worker")], "Work resumed only after worker was stopped at 17.0 s"),
        ({1: 2, 5: 22, 7: 8}, [], "1 accepted request was still waiting 14 s later"),
    ],
)
def test_a_pause_beyond_the_limit_is_a_stall(jobs, faults, words):
    verdict, text = outcome(check(jobs, *faults))
    assert verdict == "invalid"
    assert words in text


def test_the_final_restart_does_not_hide_a_stall():
    restart = Event(index=0, time=23 * NS - 1, process=NEMESIS, type=EventType.OK, f=FINAL_RESTART, value={})
    verdict, text = outcome(check({1: 2, 5: 24}, [restart]))
    assert verdict == "invalid"
    assert text.endswith("Work resumed only after the final restart, and nothing was lost")


def test_work_that_never_shows_is_timed_from_the_first_final_read():
    assert outcome(check({1: NEVER}, end=30))[0] == "unknown"
    text = "no read had shown any work by 32.0 s; 1 accepted request was waiting (the limit is 10 s)"
    assert outcome(check({1: NEVER}, end=32)) == ("invalid", text)


@pytest.mark.parametrize(
    ("jobs", "options", "verdict", "words"),
    [
        ({1: 2, 5: 13}, {}, "valid", "Work resumed by 13.0 s. That is within the limit of 10 s."),
        ({job: 3 * job for job in range(1, 13)}, {"end": 37}, "valid", "took 14 s to drain after the last request"),
        ({job: 3 * job for job in range(1, 13)}, {}, "unknown", "still shrinking at the end, with 4 accepted requests"),
        ({job: 3 * job for job in range(1, 13)}, {"finished": False}, "unknown", "had waited for only 1 s"),
        ({1: 2, 19: NEVER}, {}, "unknown", "at the last read, before the limit of 10 s"),
        ({1: 2, 17: NEVER, 18: 19}, {}, "unknown", "had waited for only 6 s of the limit of 10 s at the last read"),
        (STUCK, {"delay": SchedulingDelay(max_s=5)}, "unknown", "but the machine was overloaded"),
    ],
)
def test_what_proves_no_stall(jobs, options, verdict, words):
    actual, text = outcome(check(jobs, **options))
    assert actual == verdict
    assert words in text


def test_a_crash_makes_a_stall_inconclusive():
    verdict, text = outcome(check(STUCK), has_crashed=True)
    assert (verdict, text.rpartition(", ")[2]) == ("unknown", "but a server had crashed")


@pytest.mark.parametrize(
    ("jobs", "finished", "count"),
    [
        ({1: 2}, True, True),
        (OVERTAKEN, True, True),
        ({1: 2}, False, False),
        (STUCK, True, False),
        ({17: NEVER, 18: 19}, True, False),
    ],
)
def test_final_reads_count_only_if_waiting_could_not_have_changed_them(jobs, finished, count):
    history = check(jobs, read(26, 7, key="register"), finished=finished).settled_recording().history
    last_reads = {(op.key, op.invoke.final) for op in history.operations if op.invoke.time > 21 * NS}
    assert last_reads == ({("s", count), ("register", True)} if finished else {("s", False)})
    assert sum(op.f == "add" for op in history.operations) == len(jobs)


def polls_with_a_stuck_follower(**more):
    return [
        {"node": node, "time": second * NS, "role": role, "applied": 10 * min(second, last), **more}
        for second in range(25)
        for node, role, last in (("n1", "leader", NEVER), ("n2", "follower", 3))
    ]


def test_a_replica_that_stays_behind_is_stalled():
    text = "n2 answered, but applied nothing after 3.0 s, and its position was 210 behind its leader's 22 s later"
    assert outcome(check({}, polls=polls_with_a_stuck_follower())) == ("invalid", f"{text} (the limit is 15 s)")


def test_a_replica_is_not_stalled_across_a_fault_or_in_a_sharded_system():
    assert check({}, kill(10, 12), polls=polls_with_a_stuck_follower()).result(has_crashed=False) is None
    assert check({}, polls=polls_with_a_stuck_follower(groups={})).result(has_crashed=False) is None


def polls_of(status):
    return [{"node": node, "time": at * NS, **status(node, at)} for at in range(100) for node in ("n1", "n2")]


def test_a_former_leader_is_not_stalled_if_only_leaders_report_an_index():
    def status(node, second):
        return {"role": "leader", "applied": 10 * second} if (node == "n1") == (second < 5) else {"role": "follower"}

    assert check({}, kill(4, 6), polls=polls_of(status)).result(has_crashed=False) is None


def test_a_replica_is_stalled_although_its_leader_is_idle():
    def status(node, second):
        if node == "n1":
            return {"role": "leader", "applied": 50 * min(second, 20)}
        return {"role": "follower", "applied": 50 * min(second, 3) + (second >= 21)}

    assert "position was 849 behind" in outcome(check({}, kill(4, 20), polls=polls_of(status)))[1]


def test_overload_at_another_time_excuses_no_stall():
    delay = SchedulingDelay(max_s=5, by_second=[(100, 5)])
    assert outcome(check(STUCK, delay=delay))[0] == "invalid"
    assert outcome(check(STUCK, delay=SchedulingDelay(max_s=9, by_second=[(15, 9)])))[0] == "unknown"


def test_a_later_fault_does_not_hide_a_stalled_replica():
    assert outcome(check({}, kill(22, 23), polls=polls_with_a_stuck_follower()))[0] == "invalid"


def test_a_backlog_is_timed_from_the_end_of_the_last_fault():
    assert outcome(check({job: 3 * job for job in range(1, 13)}, kill(19, 28), end=37)) == ("valid", "")


def test_an_interrupted_run_without_waiting_work_is_not_in_doubt():
    assert outcome(check({1: 2}, finished=False)) == ("valid", "")


def test_a_limit_may_be_shorter_than_the_pauses_that_get_a_warning():
    assert outcome(check({1: 2, 5: 9}, limit_s=2))[0] == "invalid"


def test_other_operations_are_kept_if_the_final_reads_are_premature():
    history = check(STUCK, done(3500, 3501, "read", 7, index=None, key="register")).settled_recording().history
    assert [op.value for op in history.operations if op.key == "register"] == [7]
