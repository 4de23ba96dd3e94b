"""Faults that wait for the cluster, in simulated runs whose every moment is known."""

from pathlib import Path

import pytest

from raftstorm.checkers.cluster.fault_intervals import FaultInterval, fault_intervals
from raftstorm.checkers.cluster.responses import is_served, is_write
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.program import Until
from raftstorm.harness.schedules import Bounds, from_timetable, read_script, write_script
from raftstorm.harness.shrink.replay.planning import _as_far_as_played
from raftstorm.results.storage.store import RunFolder
from tests.command import command
from tests.spans import span

pytestmark = pytest.mark.usefixtures("in_tmp_path")
NS = 10**9
BOUNDS = Bounds(("n1", "n2", "n3"), 60)


def outage(at_s, variant="isolate-leader", kind="partition", **conditions):
    return span(at_s, at_s + 0.25, kind, variant, **conditions)


def simulate(*faults, rate=50, time_limit=60):
    Path("schedule.toml").write_text(write_script(from_timetable(faults)))
    options = f"--cluster sim --nodes 3 --workload set --seed 1 --rate {rate} --time-limit {time_limit} --name run"
    command("run", "--schedule", "schedule.toml", *options.split())
    folder = RunFolder(Path("results/runs/run"))
    history = folder.history()
    [main] = [phase for phase in folder.run()["phases"] if phase["name"] == "main"]
    return history, fault_intervals(history.nemesis, FaultInterval), (main["end"] - main["begin"]) / NS


def writes(history, begin_ns, end_ns):
    adds = [op for op in history.operations if is_write(op) and is_served(op)]
    return [op for op in adds if begin_ns <= op.invoke.time and op.done_ns <= end_ns]


@pytest.mark.heavy
@pytest.mark.parametrize("rate", [10, 60])
def test_a_slower_cluster_gets_the_same_outages(rate):
    conditions = {"begin_when": Until(8, all_nodes=True), "end_when": Until(12, new_leader=True)}
    history, (first, second), length_s = simulate(outage(0.25, **conditions), outage(0.75, **conditions), rate=rate)
    for fault in (first, second):
        assert 12 <= len(writes(history, fault.begun.time, fault.end.time)) < 40
    assert len(writes(history, first.ended.time, second.begin.time)) >= 8
    assert length_s < 30


@pytest.mark.heavy
def test_a_condition_that_cannot_hold_ends_at_its_timeout():
    _, [fault], _ = simulate(outage(0.25, "all", "pause", end_when=Until(writes=1, timeout_s=2)))
    assert (fault.end.time - fault.begun.time) / NS == pytest.approx(2.25, abs=0.1)


@pytest.mark.heavy
def test_a_fault_waits_until_the_cluster_has_made_up_for_a_stall():
    stall = span(0.25, 3.25, "pause", "all")
    _, (_, second), _ = simulate(stall, outage(3.5, begin_when=Until(writes=1, served_share=0.75)))
    assert 12 <= second.begin.time / NS < 22


@pytest.mark.heavy
def test_a_fault_that_begins_during_an_outage_does_not_wait_for_writes_beyond_its_timeout():
    stall = span(0.25, 1, "pause", "all")
    _, faults, length_s = simulate(stall, outage(0.5, "halves", begin_when=Until(writes=1, timeout_s=1)))
    assert len(faults) == 2
    assert length_s < 15


@pytest.mark.heavy
def test_an_outage_ends_although_a_second_fault_cannot_be_injected_until_then():
    stall = span(0.25, 1, "pause", exact={"nodes": ["follower-1", "follower-2"]}, end_when=Until())
    removal = span(0.5, 1.5, "membership", exact={"nodes": ["n1"]}, begin_when=Until())
    _, faults, _ = simulate(stall, removal)
    [pause] = [fault for fault in faults if fault.begin.f == "pause"]
    assert 5 < (pause.end.time - pause.begun.time) / NS < 7


@pytest.mark.heavy
def test_a_replay_repeats_only_the_faults_that_began_and_allows_more_time():
    faults = (outage(0.25, end_when=Until(writes=10**6)), outage(1, begin_when=Until(writes=1)))
    history, intervals, length_s = simulate(*faults, time_limit=3)
    assert len(intervals) == 1
    script = from_timetable(faults).numbered()
    played, limit_s = _as_far_as_played(script, history, length_s)
    assert played.spans == script.spans[:1]
    assert limit_s == 4 * length_s


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("end_when = 3", "takes a table"),
        ("end_when = {write = 3}", "writes"),
        ("end_when = {writes = -1}", "whole number"),
        ("end_when = {new_leader = 1}", "true or false"),
        ("begin_when = {served_share = 1}", "less than 1"),
        ('end_when = {timeout = "soon"}', "takes seconds"),
        ("end_when = {fired = true}", "of a trigger"),
        ("episode = 3", "takes a name"),
        ("begin_when = {new_leader = true}", "belongs in 'end_when'"),
    ],
)
def test_invalid_conditions(line, message):
    Path("schedule.toml").write_text(f'[[fault]]\nat = 1\nfor = 1\nkind = "kill"\nvariant = "one"\n{line}\n')
    with pytest.raises(BadInput, match=message):
        read_script("schedule.toml", BOUNDS)


def test_conditions_are_read_back_as_they_were():
    script = from_timetable((outage(1, begin_when=Until(), end_when=Until(3, True, True, 2.5, 0.75)),)).numbered()
    Path("schedule.toml").write_text(write_script(script))
    assert read_script("schedule.toml", BOUNDS) == script
