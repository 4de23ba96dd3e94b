"""The figures of a run, from a history and logs whose every moment is known."""

import json

from raftstorm.harness.exploring.real_search.reach import CATCH_UP, ELECTION, STEADY, measure
from raftstorm.harness.exploring.real_search.schedule import Episode
from raftstorm.harness.schedules import Script, ScriptedFault
from raftstorm.results.storage.store import create
from raftstorm.results.storage.stored_verdict import Failover

NS = 10**9


def lines(records):
    return "".join(json.dumps(record) + "\n" for record in records)


def test_an_isolated_leader_is_replaced_and_then_gets_a_snapshot(tmp_path):
    def nemesis(at_s, type, f, fault, **value):
        effects = ["cuts-links"] if f == "partition" else []
        return {
            "time": int(at_s * NS),
            "process": "nemesis",
            "type": type,
            "f": f,
            "fault": fault,
            "value": value,
            "effects": effects,
        }

    events = [
        {"time": tick * NS // 100 + offset, "process": 0, "type": type, "f": "write", "key": "r0", "value": tick}
        for tick in range(1000)
        if not 200 < tick < 300
        for offset, type in ((0, "invoke"), (NS // 500, "ok"))
    ]
    for at_s, action in ((2.005, "begin"), (6.005, "end")):
        events += [
            nemesis(at_s, type, "partition", "f1", action=action, variant="isolate-leader") for type in ("invoke", "ok")
        ]
    for fault, event, outcome in (("f2", "elected", "ok"), ("f3", "log never", "fail")):
        steps = [{"on": event, "do": "kill", "for": 1}]
        events += [nemesis(7.005, type, "trigger", fault, action="begin", steps=steps) for type in ("invoke", outcome)]
    events.sort(key=lambda event: event["time"])
    folder = create(tmp_path, "run")
    phases = [{"name": "main", "begin": 0, "end": 10 * NS}]
    folder.save_run({"nodes": [{"name": "n1"}, {"name": "n2"}], "phases": phases, "wall_base_ns": 1767225600 * NS})
    folder.history_path.write_text(lines({"index": index, **event} for index, event in enumerate(events)))
    folder.status_path.write_text(
        lines(
            {
                "time": half * NS // 2,
                "node": node,
                "term": 1 + (half > 6),
                "role": "leader" if (node == "n2") == (half > 6) else "follower",
            }
            for half in range(20)
            for node in ("n1", "n2")
        )
    )
    (folder.path / "nodes/n1").mkdir()
    (folder.path / "nodes/n1/node.log").write_text(
        "2026-01-01T00:00:01.000Z compacted 5 entries\n2026-01-01T00:00:02.900Z voting\n"
        "2026-01-01T00:00:06.500Z installing snapshot 12 from n2\n"
        "2026-01-01T00:00:11.000Z shutting down\n"
    )

    names = ("isolate", "strike", "", "never begun")
    script = Script(tuple(ScriptedFault(at_s, at_s + 1, "any", episode=name) for at_s, name in enumerate(names)))
    reach = measure(
        folder, [Failover(fault="f1", failover_ms=1000)], script, [Episode("family", name, []) for name in names]
    )

    assert (reach.seconds, reach.stalled_s, reach.elections, reach.failovers_s) == (10, 1, 1, (1,))
    assert (reach.writes, reach.writes_during_faults, reach.latency_s) == (901, 301, 0.002)
    assert reach.events == {
        "log compacted.*entries": {STEADY: 1},
        "log voting": {ELECTION: 1},
        "log installing snapshot.*from": {CATCH_UP: 1},
        "elected": {ELECTION: 1},
        "step-down": {ELECTION: 1},
    }
    assert [(each.name, each.seconds, each.complete) for each in reach.episodes] == [
        ("isolate", 5, True),
        ("strike", 2.995, False),
    ]
    assert (reach.armed, reach.interrupted) == ((("elected", "kill"), ("log never", "kill")), (("elected", "kill"),))
