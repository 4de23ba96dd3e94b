"""Small runs and what the cause analysis says of them, in stories.txt. Times are milliseconds.

    leaders n1 0-3000 n2 3500-          who reports to lead in the polls; by default n1 always does
    w: 1100 n1 add 7 index=3            an operation with a label, which takes 10 ms unless it has an end
    kill 1500-2000 n1 n2                a fault with its targets and details; `isolate` is a partition
    log n1 3000 Installed snapshot      a line of a node's log
    application                         n1 and n2 are stateless and serve the clients; nobody leads
    model counter                       the model against which hypotheses are tested
    anomaly lost w r                    its kind, and the labels of its operations

`python -m tests.results.cause.test_stories` rewrites the results, which must then be reviewed.
"""

import json
import shlex
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from raftstorm.checkers.events import EventType
from raftstorm.checkers.objects import ObjectLinearizability
from raftstorm.results.analysis.cause.analysis import causes
from raftstorm.results.storage.run_info import decode_run
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from tests.results.cause.story import MS, NODES, done, fault, isolated, story

STORIES = Path(__file__).with_name("stories.txt")


def parse(word):
    try:
        return json.loads(word)
    except ValueError:
        return word


def period(word, length=None):
    begin, dash, end = word.partition("-")
    return int(begin), int(end) if end else None if dash else int(begin) + length


def operation(process, when, node, f, value, *, outcome="ok", index=None, **more):
    node = None if node == "-" else node
    invoke, completion = done(*period(when, 10), f, parse(value), node=node, index=index, process=process, **more)
    if f in ("drain", "dequeue"):
        invoke = msgspec.structs.replace(invoke, value=None)
    return [invoke, msgspec.structs.replace(completion, type=EventType(outcome))]


def injected(number, kind, when, *targets, effects=None, evidence=None, outcome="ok", **details):
    if kind == "isolate":
        return isolated(targets[0], *period(when), f"f{number}")
    events = fault(kind, *period(when), f"f{number}", targets=list(targets), **details)
    events[1] = msgspec.structs.replace(events[1], evidence=evidence, type=EventType(outcome))
    return [msgspec.structs.replace(event, effects=effects) for event in events]


def polls(leaders, *, terms=False, silent="0-0", group=None):
    """Polls twice a second. The first leader does not answer while it is `silent`."""
    periods = {node: period(when) for node, when in zip(leaders[::2], leaders[1::2], strict=True)}
    for time in range(0, 12_000, 500):
        for node in NODES:
            begin, end = periods.get(node, (-1, -1))
            state = {"role": "leader" if begin <= time <= (end or time) else "replica", "term": 0}
            if terms and node in periods:
                state["term"] = terms[node]
            if [node] == leaders[:1] and period(silent)[0] < time < period(silent)[1]:
                state = {"error": "no answer"}
            groups = {"groups": {group: state, "other": {"role": "replica"}}, "keys": {"r1": group}} if group else {}
            yield {"time": time * MS, "node": node, **state, **groups}


def tell(script):
    events, labels, anomalies, logs, checkers = [], {}, [], {}, []
    statuses, topology = [*polls(["n1", "0-"])], []
    for number, line in enumerate(script.splitlines()[1:], 1):
        if line.startswith("log "):
            _, node, time, text = line.split(" ", 3)
            stamp = f"2023-11-14T22:13:{20 + int(time) / 1000:06.3f}Z"
            text = f'{{"ts":"{stamp}",{text[1:]}' if text.startswith("{") else f"{stamp} {text}"
            logs[node] = logs.get(node, "2023-11-14T22:13:20.000Z started\n") + f"{text}\n"
            continue
        head, *rest = shlex.split(line)
        words = [word for word in rest if "=" not in word]
        options = {name: parse(value) for name, value in (word.split("=", 1) for word in rest if "=" in word)}
        if head == "leaders":
            statuses = [*polls(words, **options)]
        elif head == "application":
            statuses = [*polls([])]
            topology = [{"name": node, "role": "api", "clients": True, "stateless": True} for node in NODES[:2]]
            topology += [{"name": node, "role": node, "clients": False} for node in NODES[2:]]
        elif head == "model":
            checkers = [ObjectLinearizability(words[0], name="own: linearizable")]
        elif head == "anomaly":
            anomalies.append((words[0], words[1:], options))
        elif head.endswith(":"):
            labels[head[:-1]] = number
            events.append(operation(number, *words, **options))
        else:
            events.append(injected(number, head, *words, **options))
    evidence = story(events)
    run = {**evidence.info.content, "wall_base_ns": 1_700_000_000 * 10**9, "topology": topology}
    evidence = replace(evidence, info=decode_run(run), logs=logs, statuses=statuses, checkers={"own": checkers})
    invoked = {op.process: op.invoked for op in evidence.operations}
    records = [
        StoredAnomaly(kind, kind, checker="own: c", operations=[invoked[labels[each]] for each in own], details=details)
        for kind, own, details in anomalies
    ]
    stale = {record.operations[-1] for record in records if record.kind == "stale-read"}
    lines = []
    for cause in causes(records, evidence, stale):
        lines.append(f"[{cause.rule or cause.circumstance}] {cause.text}")
        lines += [f"  {event.as_event()}" for event in cause.account]
        lines += [f"  {note.fact}: {note.text}" for note in cause.notes]
    return "\n".join(lines)


def stories():
    return [block.partition("\n----\n")[::2] for block in STORIES.read_text().strip().split("\n\n")]


@pytest.mark.parametrize(("script", "expected"), [pytest.param(*each, id=each[0].split("\n")[0]) for each in stories()])
def test_story(script, expected):
    assert tell(script) == expected


if __name__ == "__main__":
    STORIES.write_text("\n".join(f"{script}\n----\n{tell(script)}\n" for script, _ in stories()))
