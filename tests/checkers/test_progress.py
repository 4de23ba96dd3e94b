"""The backlog's pauses against their definition, and replicas that stay behind."""

from random import Random

import pytest

from raftstorm.checkers.cluster.progress import Backlog, ReplicaLag
from raftstorm.checkers.events import FINAL_RESTART, NEMESIS, Event, EventType
from raftstorm.checkers.units import NS

KEYS = ("set0", "set1")


def events_of(steps):
    """Step `n` happens at second n + 1, and takes no time."""
    events = []
    for second, (what, key, value) in enumerate(steps, 1):
        fields = {"process": 0, "f": what, "key": key, "value": value, "read": "eventual" if what == "read" else None}
        if what in ("begin", "end"):
            fields = {"process": NEMESIS, "f": "kill", "fault": key, "value": {"action": what}}
        for kind in (EventType.INVOKE, EventType.OK):
            events.append(Event(index=len(events), time=second * NS, type=kind, **fields))
    return events


def random_steps(rng):
    steps = [("add", "set0", 0), ("read", "set0", [0]), ("read", "set1", [])]
    added, done, fault = {key: [] for key in KEYS}, {"set0": [0], "set1": []}, None
    for number in range(1, rng.randint(2, 25)):
        key, choice = rng.choice(KEYS), rng.random()
        if choice < 0.25:
            added[key].append(number)
            steps.append(("add", key, number))
        elif choice < 0.35:
            steps.append(("end", fault, None) if fault else ("begin", f"f{number}", None))
            fault = None if fault else f"f{number}"
        else:
            if added[key] and rng.random() < 0.3:
                done[key].append(added[key].pop(rng.randrange(len(added[key]))))
            steps.append(("read", key, [*done[key]]))
    return steps


def longest_stall(steps):
    """Tries every period: no fault, nothing new in a read, and reads of all keys with work at its end or later."""
    timed, longest = [*enumerate(steps, 1)], 0
    added = {(key, value): second for second, (what, key, value) in timed if what == "add"}
    for now in range(1, len(steps) + 1):
        reads = [(second, key, value) for second, (what, key, value) in timed[:now] if what == "read"]
        seen = {(key, element): second for second, key, value in reversed(reads) for element in value}
        waiting = {request: second for request, second in added.items() if second <= now and request not in seen}
        faults = [(second, what) for second, (what, _, _) in timed[:now] if what in ("begin", "end")]
        if not seen or (faults and faults[-1][1] == "begin"):
            continue
        for begin in range(max([*seen.values(), *(second for second, _ in faults)]), now):
            newest = max(added[request] for request in seen)
            if any(newest <= second <= begin for second in waiting.values()):
                last_reads = [max(second for second, key, _ in reads if key == own) for own, _ in waiting]
                longest = max(longest, min(last_reads) - begin)
    return longest


@pytest.mark.parametrize("seed", range(4))
def test_the_longest_stall_is_that_of_the_definition(seed):
    rng, lengths = Random(seed), set()
    for _ in range(100):
        steps, backlog, found = random_steps(rng), Backlog(min_pause_s=1), 0
        for event in events_of(steps):
            backlog.observe(event)
            if (pause := backlog.pause()) and pause.is_stall:
                found = max(found, pause.length_s)
        assert found == longest_stall(steps), steps
        assert all(pause.length_s <= found for pause in backlog.pauses if pause.is_stall)
        lengths.add(found)
    assert len(lengths) > 5


def test_a_key_that_nobody_reads_may_hide_an_advance():
    backlog = Backlog(min_pause_s=1)
    steps = [("add", "set0", 0), ("add", "set0", 1), ("read", "set0", [0]), ("add", "set1", 0)]
    for event in events_of([*steps, *[("read", "set1", [])] * 20]):
        backlog.observe(event)
    assert not backlog.has_stalled(1)


@pytest.mark.parametrize(
    ("follower", "second_role", "fault", "stalls"),
    [
        (lambda second: min(second, 5) * 10, "follower", None, ["n2"]),
        (lambda second: min(second, 5) * 10, "follower", "kill", []),  # no 20 s pass without a fault
        (lambda second: min(second, 5) * 10, "leader", None, []),  # the leaders of two shards
        (lambda second: min(second, 5) * 10, None, None, []),  # a silent node is the recovery check's
        (lambda second: second, "follower", None, []),  # it is far behind, but advances
        (lambda second: 0, "follower", None, []),  # it reports no index
    ],
)
def test_a_replica_that_answers_but_stays_behind(follower, second_role, fault, stalls):
    lag = ReplicaLag(limit_s=20)
    faults = events_of([("read", "r0", [])] * 14 + [("begin", "f1", None), ("end", "f1", None)]) if fault else []
    for second in range(30):
        for event in faults:
            if event.time == second * NS:
                lag.observe(event)
        lag.observe_poll("n1", second * NS, "leader", second * 10)
        lag.observe_poll("n2", second * NS, second_role, follower(second))
    assert [*lag.stalls] == stalls


def nemesis(second, f, type=EventType.OK, **fields):
    return Event(**{"index": 0, "time": second * NS, "process": NEMESIS, "type": type, "f": f, "value": {}, **fields})


def backlog_after(events):
    backlog = Backlog(min_pause_s=1)
    for event in events:
        backlog.observe(event)
    return backlog


BEGUN = events_of([("begin", "f1", None)])


@pytest.mark.parametrize(
    ("events", "quiet_since_s"),
    [
        (BEGUN, None),
        ([*BEGUN, nemesis(5, "note")], None),
        ([*BEGUN, nemesis(5, "heal")], 5),
        ([*BEGUN, nemesis(5, "heal", EventType.FAIL)], None),
        ([nemesis(5, "heal")], 0),
        ([BEGUN[0], nemesis(2, "kill", EventType.FAIL, fault="f1", value={"action": "begin"})], 2),
        ([nemesis(5, FINAL_RESTART, EventType.INVOKE)], None),
        ([nemesis(5, FINAL_RESTART, EventType.INVOKE), nemesis(7, FINAL_RESTART)], 7),
    ],
)
def test_since_when_no_fault_is_active(events, quiet_since_s):
    assert backlog_after(events).quiet.since_ns == (None if quiet_since_s is None else quiet_since_s * NS)


@pytest.mark.parametrize(
    ("later", "accepted_s"),
    [
        ([], [2]),
        ([("add", "s", 1)], [2]),  # a retry does not restart the clock
        ([("remove", "s", 1)], []),
        ([("remove", "s", 1), ("add", "s", 1)], []),
        ([("read", "s", [1]), ("add", "s", 1)], []),
    ],
)
def test_which_requests_are_waiting(later, accepted_s):
    backlog = backlog_after(events_of([("read", "s", []), ("add", "s", 1), *later]))
    assert backlog.waiting().get("s", []) == [second * NS for second in accepted_s]


def test_an_overtaken_request_is_not_stalled_and_has_no_latency():
    backlog = backlog_after(events_of([("add", "s", 1), ("add", "s", 2), *[("read", "s", [2])] * 9]))
    assert (backlog.pause().length_s, backlog.has_stalled(5)) == (8, False)
    assert backlog.latencies_ns == [(2 * NS, 3 * NS)]


@pytest.mark.parametrize(
    ("leaders", "leader_stops_s", "event", "stalls"),
    [
        (["n1"], 99, nemesis(15, "note"), ["n2"]),
        (["n1"], 5, nemesis(15, "note"), []),
        (["n1", "n3"], 99, nemesis(15, "note"), []),
        (["n1"], 99, nemesis(0, "membership", fault="f1", effects=["changes-membership"]), []),
    ],
    ids=["a note is no fault", "an idle cluster", "two leaders", "the replica may have been removed"],
)
def test_when_a_replica_is_compared_with_its_leader(leaders, leader_stops_s, event, stalls):
    lag = ReplicaLag(limit_s=20)
    lag.observe(event)
    for second in range(30):
        for leader in leaders:
            lag.observe_poll(leader, second * NS, "leader", min(second, leader_stops_s) * 10)
        lag.observe_poll("n2", second * NS, "follower", min(second, 5) * 10)
    assert [*lag.stalls] == stalls


@pytest.mark.parametrize(
    ("has_leader", "advances_s", "stalls"),
    [
        (lambda second: second % 6, 99, ["n2"]),
        (lambda second: second % 6, 20, []),
        (lambda second: not 10 < second < 35, 99, []),
    ],
    ids=["frequent elections", "an advance between them", "time without a leader does not count"],
)
def test_an_election_suspends_the_pause_of_a_replica(has_leader, advances_s, stalls):
    lag = ReplicaLag(limit_s=20)
    for second in range(40):
        lag.observe_poll("n1", second * NS, "leader" if has_leader(second) else "candidate", second * 10)
        lag.observe_poll("n2", second * NS, "follower", min(second, 3) * 10 + (second >= advances_s))
    assert [*lag.stalls] == stalls


@pytest.mark.parametrize(
    ("role", "position", "from_s", "reason"),
    [
        (None, None, 12, ""),
        (None, None, 6, "n2 reported no position after the last writes"),
        ("follower", None, 6, "n2 reported no position after the last writes"),
        ("leader", 5, 6, "several nodes led at the end"),
    ],
)
def test_a_replica_that_stops_following_after_a_write_is_no_witness(role, position, from_s, reason):
    lag = ReplicaLag(limit_s=20)
    for second in range(13):
        for kind in (EventType.INVOKE, EventType.OK):
            lag.observe(Event(index=0, time=second * NS, process=0, type=kind, f="write", key="r0", value=second))
        lag.observe_poll("n1", second * NS + 1, "leader", second)
        lag.observe_poll("n2", second * NS + 2, *(("follower", second) if second < from_s else (role, position)))
    assert lag.why_unchecked == reason
