"""Short forms of the builders in story.py, for tables of cases. Times are in milliseconds."""

from dataclasses import replace

from msgspec import structs

from raftstorm.checkers.events import FINAL_RESTART, NEMESIS, Event, EventType
from raftstorm.results.analysis.cause.related_faults import intervals
from raftstorm.results.storage.run_info import decode_run
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from tests.results.cause.story import MS, NODES, done, fault, story

END = 20_000
STEADY = {"n1": (0, END)}
FAILOVER = {"n1": (0, 3000), "n2": (3500, END)}
APPLICATION = [
    {"name": "n1", "role": "api", "clients": True, "stateless": True, "calls": ["db"]},
    {"name": "n2", "role": "api", "clients": True, "stateless": True, "calls": ["db"]},
    {"name": "n3", "role": "worker", "calls": ["db"]},
    {"name": "n4", "role": "db"},
]


def op(time, f, value, node="n1", *, outcome="ok", index=None, **more):
    """An operation that takes 10 ms."""
    invoke, completion = done(time, time + 10, f, value, node=node, index=index, process=time, **more)
    return [invoke, structs.replace(completion, type=EventType(outcome))]


def hit(kind, begin, end, *targets, effects=None, **details):
    """A fault whose id is its kind and its time, such as "kill@1000"."""
    events = fault(kind, begin, end, f"{kind}@{begin}", targets=[*targets], **details)
    return [structs.replace(event, effects=effects) for event in events]


def with_result(events, **fields):
    """Changes the result of a fault's injection."""
    return [events[0], structs.replace(events[1], **fields), *events[2:]]


def unconfirmed(events):
    return with_result(events, type=EventType.INFO)


def final_restart(time):
    value = {"targets": NODES}
    return Event(index=0, time=time * MS, process=NEMESIS, type=EventType.OK, f=FINAL_RESTART, value=value)


def log(*lines):
    """Joins lines that are given as a time and a message."""
    return "\n".join(f"2023-11-14T22:13:{20 + time / 1000:06.3f}Z {message}" for time, message in lines)


def run(*events, leaders=None, terms=None, logs=None, **run_json):
    """A run that lasts until END. With `leaders`, n1 to n3 are polled twice a second for the first ten seconds."""
    polls = []
    for node in NODES[:3] if leaders else ():
        begin, end = leaders.get(node, (-1, -1))
        for time in range(0, 10_000, 500):
            role = "leader" if begin <= time <= end else "follower"
            polls.append({"time": time * MS, "node": node, "term": (terms or {}).get(node, 0), "role": role})
    polls.sort(key=lambda poll: poll["time"])
    evidence = story(events)
    run_json = {**evidence.info.content, "wall_base_ns": 1_700_000_000 * 10**9, **run_json}
    return replace(evidence, end_ns=END * MS, statuses=polls, logs=logs or {}, info=decode_run(run_json))


def anomaly(kind, operations=(), **details):
    return StoredAnomaly(kind=kind, operations=[each.invoked for each in operations], details=details)


def interval(kind, operations, evidence):
    return intervals([anomaly(kind, operations)], evidence)[0]


def with_interval(explain, stored, evidence):
    """Calls the function that explains an outage or a stall."""
    return explain(0, stored, intervals([stored], evidence)[0], evidence)


def first_and_last(evidence):
    return [evidence.operations[0], evidence.operations[-1]]


def text_of(claims):
    return "".join(claim.text for claim in claims)
