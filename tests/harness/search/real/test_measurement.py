"""The figures of a run, from a history and logs whose every event is known."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftstorm.checkers.faults.crash_points import REMOVED, read_crash_point
from raftstorm.checkers.liveness.outages import Gap
from raftstorm.harness.run.real.crash_points import Occurrences
from raftstorm.harness.schedules import Script, from_timetable
from raftstorm.harness.search.real import situations
from raftstorm.harness.search.real.measurement import measure
from raftstorm.harness.search.real.situations import CATCH_UP, ELECTION, OUTAGE, START_UP, STEADY
from raftstorm.results.storage.store import create
from raftstorm.results.storage.stored_verdict import Failover
from tests.spans import span


def occurrences(node, point, count, times_ns):
    return Occurrences(node, point, count, times_ns, read_crash_point(point))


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
    script = from_timetable(tuple(span(at_s, at_s + 1, "any", episode=name) for at_s, name in enumerate(names)))
    script = script.with_episodes(replace(each, family="family") for each in script.episodes)
    main_phase = measure(folder, [Failover(fault="f1", failover_ms=1000)], script)

    assert (main_phase.seconds, main_phase.stalled_s, main_phase.elections, main_phase.failovers_s) == (10, 1, 1, (1,))
    assert (main_phase.writes, main_phase.writes_during_faults, main_phase.latency_s) == (901, 301, 0.002)
    assert main_phase.events == {
        "log compacted.*entries": {STEADY: 1},
        "log voting": {ELECTION: 1},
        "log installing snapshot.*from": {CATCH_UP: 1},
        "elected": {ELECTION: 1},
        "step-down": {ELECTION: 1},
    }
    assert [(each.name, each.seconds, each.complete) for each in main_phase.episodes] == [
        ("isolate", 5, True),
        ("strike", 2.995, False),
    ]
    assert (main_phase.armed, main_phase.interrupted) == (
        (("elected", "kill"), ("log never", "kill")),
        (("elected", "kill"),),
    )


def measured(folder, faults=(), *, logs=None, pause=(0, 0), polls=(), failovers=(), ticks=1200, **run):
    """Measures ten seconds with a write in each of the first `ticks` periods of 10 ms.

    A fault is its times, its effects, and its value and evidence."""
    events = [
        {"time": tick * NS // 100 + offset, "process": 0, "type": type, "f": "write", "key": "r0", "value": tick}
        for tick in range(ticks)
        if not pause[0] * 100 < tick < pause[1] * 100
        for offset, type in ((0, "invoke"), (NS // 500, "ok"))
    ]
    for number, (kind, at_s, until_s, effects, value, evidence) in enumerate(faults, start=1):
        common = {"process": "nemesis", "f": kind, "fault": f"f{number}", "effects": effects}
        for action, time_s in (("begin", at_s), ("end", until_s)):
            for type, delay_s in (("invoke", 0), ("ok", 0.2)):
                own = {"time": round((time_s + delay_s) * NS), "type": type, "value": {"action": action, **value}}
                events.append(common | own | {"evidence": evidence.get(action) if type == "ok" else None})
    if run.pop("is_idle", False):
        for time_s, rate in zip(pause, (0, 100), strict=True):
            events.append(
                {"time": time_s * NS, "process": "nemesis", "type": "info", "f": "load", "value": {"per_second": rate}}
            )
    events.sort(key=lambda event: event["time"])
    folder = create(folder, "run")
    defaults = {"nodes": [{"name": "n1"}, {"name": "n2"}], "phases": [{"name": "main", "begin": 0, "end": 10 * NS}]}
    folder.save_run(defaults | {"wall_base_ns": 1767225600 * NS} | run)
    folder.history_path.write_text(lines({"index": index, **event} for index, event in enumerate(events)))
    folder.status_path.write_text(lines(polls))
    for node, entries in (logs or {}).items():
        (folder.path / "nodes" / node).mkdir()
        text = "".join(f"2026-01-01T00:00:{time_s:07.4f}Z {message}\n" for time_s, message in entries)
        (folder.path / "nodes" / node / "node.log").write_text(text)
    return measure(folder, failovers, Script())


def fault(kind, *effects, evidence=None, **value):
    return kind, 2, 4, [*effects], {"targets": ["n1"], **value}, evidence or {}


@pytest.mark.parametrize(
    ("injected", "node", "time_s", "situation"),
    [
        (fault("kill", "stops-process"), "n1", 4.1, START_UP),
        (fault("kill", "stops-process"), "n2", 4.1, OUTAGE),
        (fault("kill", "stops-process"), "n1", 4.9, CATCH_UP),
        (fault("kill", "stops-process"), "n2", 3.0, OUTAGE),
        (fault("partition", "cuts-links", cut=["n1->n2", "n1->n3"], targets=["n1", "n2", "n3"]), "n1", 4.1, CATCH_UP),
        (fault("partition", "cuts-links", cut=["n1->n2", "n1->n3"], targets=["n1", "n2", "n3"]), "n2", 4.1, OUTAGE),
        (fault("kill", "stops-process"), "n1", 6.0, STEADY),
        (fault("pause", "pauses-process"), "n1", 4.1, CATCH_UP),
        (fault("restart", "restarts-process"), "n1", 3.0, START_UP),
        (fault("compact"), "n2", 3.0, "compact"),
        (fault("clock", "skews-clock"), "n1", 3.0, STEADY),
    ],
)
def test_a_line_belongs_to_the_situation_of_its_node(tmp_path, injected, node, time_s, situation):
    assert measured(tmp_path, [injected], ticks=0, logs={node: [(time_s, "working")]}).events == {
        "log working": {situation: 1}
    }


def test_of_the_lines_of_one_moment_only_the_last_is_an_event(tmp_path):
    main_phase = measured(tmp_path, ticks=0, logs={"n1": [(1, "first"), (1.0005, "second"), (1.002, "third")]})
    assert [*main_phase.events] == ["log second", "log third"]


def test_a_crash_point_counts_after_the_first_sync_unless_it_is_routine_or_its_file_is_gone(tmp_path, monkeypatch):
    seen = [
        occurrences("n1", "sync wal", 500, (1, 2)),
        occurrences("n1", "sync snap", 3, (1, 3 * NS, 11 * NS)),
        occurrences("n1", f"sync {REMOVED}", 1, (3 * NS,)),
    ]
    monkeypatch.setattr(situations, "read_crash_points", lambda _: seen)
    events = measured(tmp_path, [fault("compact")]).events
    assert events == {"disk sync wal": {STEADY: 2}, "disk sync snap": {"compact": 1}}


@pytest.mark.parametrize(
    ("roles", "expected"), [(("api", "db"), {"log both": ("api", "db"), "log redo": ("db",)}), (("db", "db"), {})]
)
def test_in_a_cluster_of_several_roles_each_event_has_its_own(tmp_path, roles, expected):
    nodes = [{"name": f"n{number}", "role": role} for number, role in enumerate(roles, start=1)]
    logs = {"n1": [(1, "both")], "n2": [(1, "both"), (2, "redo")]}
    assert measured(tmp_path, ticks=0, logs=logs, nodes=nodes, topology=nodes).event_roles == expected


@pytest.mark.parametrize(("is_idle", "stalled_s", "served_per_s"), [(False, 5, 100), (True, 0.002, 50)])
def test_a_pause_of_the_load_is_no_stall(tmp_path, is_idle, stalled_s, served_per_s):
    main_phase = measured(tmp_path, pause=(2, 7), is_idle=is_idle)
    assert (main_phase.stalled_s, round(main_phase.served_per_s)) == (stalled_s, served_per_s)


@pytest.mark.parametrize(
    ("injected", "failover", "failovers_s", "unanswered_s"),
    [
        (fault("kill", "stops-process", variant="leader"), {"failover_ms": 700}, (0.7,), ()),
        (fault("kill", "stops-process", variant="leader"), {"failover_ms": 700, "meanwhile": ["pause"]}, (), (1.8,)),
        (fault("kill", "stops-process", variant="leader"), {}, (), (1.8,)),
        (fault("kill", "stops-process", variant="one"), {}, (), ()),
        (fault("clock", "skews-clock", variant="leader"), {}, (), ()),
    ],
)
def test_only_an_undisturbed_outage_of_the_leader_measures_a_failover(
    tmp_path, injected, failover, failovers_s, unanswered_s
):
    main_phase = measured(tmp_path, [injected], ticks=0, failovers=[Failover(fault="f1", **failover)])
    assert (main_phase.failovers_s, main_phase.unanswered_s) == (failovers_s, unanswered_s)


def test_a_trigger_is_credited_with_the_crash_points_at_which_its_steps_fired(tmp_path):
    steps = [
        {"on": "disk", "points": ["sync wal"], "do": "eio"},
        {"on": "applied", "do": "kill"},
        {"on": "disk sync", "do": "power"},
    ]
    fired = [{"point": "sync wal"}, {}, {"point": "sync db"}]
    main_phase = measured(
        tmp_path, [fault("trigger", steps=steps, evidence={"begin": fired[0], "end": {"steps": fired}})]
    )
    assert main_phase.armed == (("disk sync wal", "eio"),)
    assert main_phase.interrupted == (("disk sync wal", "eio"), ("disk sync db", "power"))
    assert main_phase.writes_during_faults == 0


def test_the_followers_are_those_that_polls_saw_and_the_build_is_what_was_tested(tmp_path):
    roles = {"n1": "leader", "n2": "follower", "n3": "candidate"}
    polls = [{"time": 0, "node": node, "role": role} for node, role in roles.items()]
    main_phase = measured(
        tmp_path, polls=polls, nodes=[{"name": node} for node in roles], tested={"version": "2", "commit": ""}
    )
    assert (main_phase.followers, main_phase.build, main_phase.elections) == (1, "2", 0)


@pytest.mark.parametrize("phases", [[], [{"name": "main"}]])
def test_a_run_without_a_main_phase_has_no_figures(tmp_path, phases):
    assert measured(tmp_path, ticks=0, phases=phases) is None


ROLES = [{"name": "n1", "role": "api"}, {"name": "n2", "role": "db"}]


def test_an_unfinished_main_phase_lasts_until_the_last_event(tmp_path):
    assert measured(tmp_path, [fault("kill")], ticks=0, phases=[{"name": "main", "begin": NS}]).seconds == 3.2


def with_history(tmp_path, events):
    """Measures a history with one event each second."""
    folder = create(tmp_path, "run")
    folder.save_run({"nodes": ROLES, "topology": ROLES, "phases": [{"name": "main", "begin": 0, "end": 10 * NS}]})
    folder.history_path.write_text(
        lines({"index": index, "time": index * NS, **event} for index, event in enumerate(events))
    )
    script = from_timetable((span(0, 1, "partition", episode="cut"),))
    return measure(folder, [], script)


@pytest.mark.parametrize(("f", "outcome"), [("read", "ok"), ("write", "info")])
def test_neither_a_read_nor_a_timeout_counts_as_a_write(tmp_path, f, outcome):
    events = [{"process": 0, "type": type, "f": f, "key": "r0", "value": 1} for type in ("invoke", outcome)]
    assert with_history(tmp_path, events).writes == 0


@pytest.mark.parametrize(("outcome", "packets", "counts"), [("ok", 1, True), ("ok", 0, False), ("fail", 1, False)])
def test_a_fault_counts_only_if_it_took_effect_and_met_traffic(tmp_path, outcome, packets, counts):
    begin = {"process": "nemesis", "f": "partition", "fault": "f1", "value": {"action": "begin", "cut": ["n1->n2"]}}
    main_phase = with_history(
        tmp_path, [begin | {"type": "invoke"}, begin | {"type": outcome, "evidence": {"affected": {"n1->n2": packets}}}]
    )
    assert main_phase.episodes[0].complete == counts


@pytest.mark.parametrize(
    ("story", "outage"),
    [
        ("begin write ok end write ok", (1, False, 0)),
        ("begin write fail write ok end write ok", (3, False, 0)),
        ("begin write fail end write ok", (5, True, 3)),
        ("begin write fail delete end write ok", (7, True, 3)),
        ("begin write fail mismatch end write ok", (7, True, 3)),
        ("begin write refused end write ok", (5, True, 3)),
        ("write begin end ok", (4, True, 2)),
        ("begin end write ok", (1, False, 0)),  # no client tried meanwhile
        ("begin write fail end write fail", None),
        ("begin write ok", None),
    ],
)
def test_writes_have_stopped_from_the_first_attempt_in_vain_until_one_is_served(tmp_path, story, outage):
    events = []
    for word in story.split():
        if word in ("begin", "end"):
            action = {"process": "nemesis", "f": "partition", "fault": "f1", "value": {"action": word}}
            events += [action | {"type": "invoke"}, action | {"type": "ok"}]
        elif word == "mismatch":
            cas = {"process": 1, "f": "cas", "key": "r1", "value": [1, 2]}
            events += [cas | {"type": "invoke"}, cas | {"type": "fail", "error": "mismatch"}]
        elif word == "refused":
            events.append(events[-1] | {"type": "fail", "error": "read-only", "refused": True})
        elif word == "delete":
            events += [
                {"process": 1, "type": type, "f": "write", "key": "r1", "value": None} for type in ("invoke", "ok")
            ]
        else:
            events.append(
                {"process": 0, "type": word.replace("write", "invoke"), "f": "write", "key": "r0", "value": 1}
            )
    assert with_history(tmp_path, events).episodes[0].outage == outage


def test_a_crash_point_during_an_outage_needs_no_fault(tmp_path, monkeypatch):
    monkeypatch.setattr(situations, "read_crash_points", lambda _: [occurrences("n2", "sync wal", 1, (3 * NS,))])
    assert measured(tmp_path, [fault("kill", "stops-process")], ticks=0).events == {"disk sync wal": {STEADY: 1}}


def test_another_fault_explains_a_line_better_than_an_outage(tmp_path):
    main_phase = measured(
        tmp_path, [fault("kill", "stops-process"), fault("compact")], ticks=0, logs={"n2": [(3, "done")]}
    )
    assert main_phase.events == {"log done": {"compact": 1}}


def test_crash_points_with_several_unsynced_changes_are_dropped_first(monkeypatch):
    monkeypatch.setattr(situations, "MAX_EVENTS", 1)
    one, two = "disk sync wal; unsynced: creating a", "disk sync wal; unsynced: creating a, creating b"
    events = [situations.TimedEvent(None, "n1", event) for event in (two, two, two, "log rare", one, one)]
    assert situations.count_events(events, [], [], Gap(0, NS)) == {one: {STEADY: 2}}


PRECISE, COARSE = SimpleNamespace(time=0, resolution=1), SimpleNamespace(time=0, resolution=NS)


@pytest.mark.parametrize("stamps", [(None, PRECISE), (PRECISE, None), (COARSE, COARSE)])
def test_lines_without_precise_timestamps_are_separate_events(stamps):
    log = [SimpleNamespace(text="saved", time=None, timestamp=stamp) for stamp in stamps]
    run = SimpleNamespace(nodes=["n1"], log_lines=lambda node: log)
    assert situations.logged_events(run, "n1", Gap(0, NS)) == [(None, "n1", "log saved")] * 2
