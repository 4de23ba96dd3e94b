"""The nemesis in virtual time, against a fake cluster with scripted failures."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace

import pytest
from hypothesis import strategies as st

from raftstorm.checkers.cluster.leadership import leader_of
from raftstorm.checkers.coverage.fault_coverage import coverage
from raftstorm.checkers.events import EventType
from raftstorm.harness.errors import BadInput, CannotRun, HealFailed
from raftstorm.harness.nemesis import (
    Command,
    Heal,
    HealAll,
    Inject,
    Nemesis,
    Stop,
    load_kinds,
    program,
)
from raftstorm.harness.nemesis.program import ProgramStep, from_times, with_times
from raftstorm.harness.nemesis.schedule import generate_schedule
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence
from raftstorm.harness.world.sync import Queue
from raftstorm.harness.world.virtual import VirtualWorld
from tests.harness.nemesis.fakes import FakeCluster, FakeRecorder
from tests.sampling import given_examples

KINDS = load_kinds(["partition", "kill", "pause", "clock"])


@dataclass
class Stage:
    """Runs a nemesis on a fake cluster, sending each command at its time in seconds."""

    world: VirtualWorld
    cluster: FakeCluster
    recorder: FakeRecorder
    nemesis: Nemesis

    def play(self, *script: tuple[float, Command], heal_deadline_s: float = 5.0) -> list[str]:
        """Run the script, heal, and return the recorded events."""
        schedule = list(from_times(script))
        self.world.run(self._play(schedule, heal_deadline_s))
        return self.recorder.lines

    async def _play(self, schedule: Sequence[ProgramStep], heal_deadline_s: float) -> None:
        queue: Queue[Command] = Queue(self.world)
        running = self.world.spawn(self.nemesis.run(queue), name="nemesis")
        await program.play(self.world, schedule, queue.put)
        queue.put(Stop())
        await running
        await self.nemesis.heal_all(deadline_s=heal_deadline_s)


def stage(seed: int = 0, scripts: dict[str, list[str]] | None = None) -> Stage:
    world = VirtualWorld(seed)
    cluster, recorder = FakeCluster(world, scripts=scripts or {}), FakeRecorder(world)
    return Stage(world, cluster, recorder, Nemesis(world, KINDS, cluster.capabilities, recorder, cluster.statuses))


def after(world: VirtualWorld, seconds: float, do: Callable[[], object]) -> None:
    async def later() -> None:
        await world.sleep(seconds)
        do()

    world.spawn(later(), name="later")


BEGIN = Inject("partition", "isolate-leader", id="f1")


@pytest.mark.parametrize(
    ("scripts", "lines"),
    [
        ({}, ["f1 begin ok", "f1 end ok", "heal ok"]),
        # The first attempt has no effect, so it is undone and retried under a new id.
        ({"cut": ["weak", "fine"]}, ["f1 begin fail no-effect", "f1.2 begin ok", "f1.2 end ok", "heal ok"]),
        # After a control error the fault may be active, so it is ended normally.
        ({"cut": ["lost"]}, ["f1 begin info control", "f1 end ok", "heal ok"]),
        # Healing fails at first and is retried.
        ({"heal": ["weak", "lost", "fine"]}, ["f1 begin ok", "f1 end ok", "heal ok"]),
        # Only the final healing has enough attempts.
        ({"heal": ["weak"] * 8 + ["fine"]}, ["f1 begin ok", "f1 end fail not-lifted", "f1 end ok", "heal ok"]),
        # Undoing fails, so the fault counts as active.
        (
            {"cut": ["weak"], "heal": ["weak"] * 8 + ["fine"]},
            ["f1 begin fail no-effect", "f1 end ok", "heal ok"],
        ),
        # Verification succeeds only after a delay.
        ({"verify": ["weak", "lost", "fine"]}, ["f1 begin ok", "f1 end ok", "heal ok"]),
    ],
)
def test_partition_lifecycle(scripts: dict[str, list[str]], lines: list[str]) -> None:
    played = stage(scripts=scripts)
    assert played.play((1, BEGIN), (4, Heal("f1")), heal_deadline_s=10) == lines
    assert played.cluster.healthy


def test_abandoned_faults_stop_without_errors(monkeypatch: pytest.MonkeyPatch) -> None:
    """This happens when the history can no longer be written. The world would raise any unretrieved error."""
    played = stage()

    def broken(**fields: object) -> None:
        raise CannotRun("The history is closed.")

    async def main() -> None:
        queue: Queue[Command] = Queue(played.world)
        played.world.spawn(played.nemesis.run(queue), name="nemesis")
        queue.put(BEGIN)
        queue.put(Inject("clock", "strobe-all", id="f2"))
        await played.world.sleep(1)
        monkeypatch.setattr(played.recorder, "record", broken)
        queue.put(Inject("kill", "one", id="f3"))
        await played.world.sleep(0.1)
        await played.nemesis.abandon()
        calls = len(played.cluster.calls)
        await played.world.sleep(10)
        assert len(played.cluster.calls) == calls

    played.world.run(main())


@pytest.mark.parametrize(
    ("scripts", "reason"),
    [
        ({"heal": ["weak"]}, "partition isolate-leader f1: n3: no heal"),
        ({"heal": ["lost"]}, "partition isolate-leader f1: n3: the connection is gone"),
        ({"verify": ["weak"]}, "n3 is not whole"),
        ({"verify": ["lost"]}, "n3: the connection is gone"),
    ],
)
def test_failed_healing_reports_the_reason(scripts: dict[str, list[str]], reason: str) -> None:
    played = stage(scripts=scripts)
    with pytest.raises(HealFailed, match="could not be healed within 5 s") as caught:
        played.play((1, BEGIN), (2, Heal("f1")))
    assert reason in caught.value.problems
    last = played.recorder.events[-1]
    assert (last.f, last.type) == ("heal", EventType.FAIL)
    assert reason in str(last.error)


@pytest.mark.parametrize(("attempt_s", "recorded"), [(100, []), (3, ["f1 end fail not-lifted"])])
def test_healing_ends_at_its_deadline_in_the_middle_of_an_attempt(monkeypatch, attempt_s, recorded) -> None:
    played = stage()

    async def heal(*arguments: object) -> Evidence:
        await played.world.sleep(attempt_s)
        return Evidence(effective=False, reason="n3 does not respond")

    monkeypatch.setattr(played.cluster.capabilities.network, "heal", heal)
    with pytest.raises(HealFailed, match="within 5 s: partition isolate-leader f1: "):
        played.play((1, BEGIN), (2, Heal("f1")))
    assert played.recorder.lines == ["f1 begin ok", *recorded, "heal fail not-healed"]
    assert played.recorder.events[-1].time == 7_000_000_000


def test_without_a_leader_the_fault_waits_until_there_is_one() -> None:
    played = stage()
    played.cluster.leader = None
    after(played.world, 2.2, lambda: setattr(played.cluster, "leader", "n4"))
    lines = played.play((1, BEGIN), (6, Heal("f1")))
    assert lines == ["f1 begin fail no-target", "f1.2 begin ok", "f1.2 end ok", "heal ok"]
    begun = next(event for event in played.recorder.events if event.fault == "f1.2")
    assert begun.time == 2_500_000_000
    assert begun.value["groups"][0] == ("n4",)


@pytest.mark.parametrize(("insist", "begun"), [(False, True), (True, False)])
def test_variant_changes_after_waiting_unless_insisted(insist: bool, begun: bool) -> None:
    played = stage(seed=1)
    played.cluster.leader = None
    lines = played.play((1, Inject("partition", "isolate-leader", id="f1", insist=insist)), (9, Heal("f1")))
    assert lines[0] == "f1 begin fail no-target"
    assert ("f1.2 begin ok" in lines) == begun
    assert all(event.value["variant"] != "isolate-leader" for event in played.recorder.events if event.fault == "f1.2")


def test_only_an_untested_kind_starts_late() -> None:
    everybody = Inject("pause", "all", id="p1", insist=True)
    killing = Inject("kill", "one", id="k1")
    played = stage()
    lines = played.play(
        *((1, everybody), (2, killing), (4, Heal("k1")), (20, Heal("p1"))),
        *((40, replace(everybody, id="p2")), (41, replace(killing, id="k2")), (43, Heal("k2")), (60, Heal("p2"))),
    )
    first = ["p1 begin ok", "k1 begin fail no-target", "p1 end ok", "k1.2 begin ok", "k1.2 end ok"]
    assert lines == [*first, "p2 begin ok", "k2 begin fail no-target", "p2 end ok", "heal ok"]


def test_ending_a_fault_ends_the_attempts_to_begin_it() -> None:
    played = stage()
    played.cluster.leader = None
    after(played.world, 2, lambda: setattr(played.cluster, "leader", "n4"))
    insisting = Inject("kill", "leader", id="f1", insist=True)
    assert played.play((1, insisting), (1.7, Heal("f1"))) == ["f1 begin fail no-target", "heal ok"]


def test_ineffective_fault_is_abandoned() -> None:
    played = stage(scripts={"cut": ["weak"]})
    lines = played.play((1, BEGIN), (60, Heal("f1")))
    assert lines == [*(f"{fault} begin fail no-effect" for fault in ("f1", "f1.2", "f1.3", "f1.4", "f1.5")), "heal ok"]


@pytest.mark.parametrize(("kind", "outcome"), [("pause", "ok"), ("kill", "fail no-target")])
def test_only_a_paused_servers_clock_can_be_set(kind: str, outcome: str) -> None:
    lines = stage().play(
        (1, Inject(kind, id="f1", exact={"nodes": ["n2"]})),
        (2, Inject("clock", id="f2", exact={"nodes": ["n2"], "offset_s": -30})),
        (3, Heal("f2")),
        (4, Heal("f1")),
    )
    assert lines[:2] == ["f1 begin ok", f"f2 begin {outcome}"]


def test_kill_and_pause_never_share_a_node() -> None:
    played = stage()
    lines = played.play(
        (1, Inject("kill", "all", id="f1")),
        (2, Inject("pause", "one", id="f2", insist=True)),
        (2.2, Heal("f2")),
        (3, Heal("f1")),
        (4, Inject("pause", "minority", id="f3")),
        (5, Inject("kill", "leader", id="f4")),
    )
    assert lines[:3] == ["f1 begin ok", "f2 begin fail no-target", "f1 end ok"]
    assert played.cluster.healthy


@dataclass
class Members:
    """A membership capability that always succeeds."""

    exits_on_removal: bool

    async def remove(self, fault: str, names: Collection[str]) -> Evidence:
        return Evidence(effective=True)

    async def restore(self, fault: str) -> Evidence:
        return Evidence(effective=True)

    async def transfer(self, to: str) -> Evidence:
        return Evidence(effective=True)

    async def verify_healed(self) -> Evidence:
        return Evidence(effective=True)


@pytest.mark.parametrize(
    ("exits_on_removal", "killed"),
    [(False, ["f2 begin ok", "f1 end ok"]), (True, ["f2 begin fail no-target", "f1 end ok", "f2.2 begin ok"])],
)
def test_removed_node_is_not_targeted_if_its_server_exits(exits_on_removal: bool, killed: list[str]) -> None:
    played = stage()
    kinds, capabilities = load_kinds(["membership", "kill"]), played.cluster.capabilities
    capabilities = replace(capabilities, membership=Members(exits_on_removal))
    played.nemesis = Nemesis(played.world, kinds, capabilities, played.recorder, played.cluster.statuses)
    lines = played.play(
        (1.0, Inject("membership", id="f1", exact={"nodes": ["n3"]})),
        (2.0, Inject("kill", id="f2", exact={"nodes": ["n3"]})),
        (4.2, Heal("f1")),
        (9.0, Heal("f2")),
    )
    assert lines[: len(killed) + 1] == ["f1 begin ok", *killed]


def test_two_faults_planned_at_one_instant_do_not_share_a_node() -> None:
    for seed in range(20):
        played = stage(seed)
        played.play((1, Inject("kill", "majority", id="f1")), (1, Inject("pause", "majority", id="f2")))
        assert played.cluster.healthy


def test_slow_fault_does_not_block_others() -> None:
    played = stage()
    slow = Inject("clock", "strobe-all", id="f1")
    played.play((1, slow), (1, Inject("partition", "halves", id="f2")), (2, Heal("f2")), (3, Heal("f1")))
    times = {
        (event.fault, event.type, event.value["action"]): event.time for event in played.recorder.events if event.fault
    }
    assert times["f2", EventType.OK, "end"] < times["f1", EventType.INVOKE, "end"]


def test_strobes_and_drifts_continue_until_ended() -> None:
    played = stage()
    played.play((1, Inject("clock", "drift-one", id="f1")), (3, Heal("f1")))
    assert played.cluster.calls.count("shift") >= 10
    assert played.cluster.healthy


def test_control_error_while_sustaining_is_recorded() -> None:
    played = stage(scripts={"shift": ["fine", "fine", "lost", "fine"]})
    lines = played.play((1, Inject("clock", "strobe-one", id="f1")), (5, Heal("f1")))
    assert lines == ["f1 begin ok", "f1 sustain info control", "f1 end ok", "heal ok"]


@pytest.mark.parametrize(
    ("command", "message"),
    [
        (Inject("partitoin", id="f1"), "did you mean 'partition'"),
        (Inject("kill", "leder", id="f1"), "did you mean 'leader'"),
        (Heal("f9"), "no fault 'f9'"),
    ],
)
def test_invalid_commands_are_recorded_and_skipped(command: Command, message: str) -> None:
    played = stage()
    lines = played.play((1, command), (2, Inject("kill", "one", id="f2")), (3, Heal("f2")))
    assert lines == ["command fail bad-command", "f2 begin ok", "f2 end ok", "heal ok"]
    assert message in str(played.recorder.events[1].error)


def test_fault_ids_must_be_unique() -> None:
    played = stage()
    lines = played.play((1, Inject("kill", "one", id="f1")), (2, Inject("kill", "one", id="f1")))
    assert lines[1] == "command fail bad-command"
    assert lines[-1] == "heal ok"


def test_heal_all_as_a_command() -> None:
    played = stage()
    lines = played.play(
        (1, BEGIN), (2, Inject("kill", "one", id="f2")), (3, HealAll()), (4, Inject("pause", "one", id="f3"))
    )
    assert lines[-3:] == ["f3 begin ok", "f3 end ok", "heal ok"]
    assert lines.count("heal ok") == 2


def test_unsupported_kind_is_rejected() -> None:
    world = VirtualWorld(0)
    cluster = FakeCluster(world)
    with pytest.raises(BadInput, match="cannot do kill faults: the backend has no control over its processes"):
        Nemesis(world, KINDS, Capabilities(network=cluster), FakeRecorder(world), cluster.statuses)


def test_the_leader_is_the_one_in_the_highest_term() -> None:
    cluster = FakeCluster(VirtualWorld(0))
    statuses = cluster.statuses()
    assert leader_of(statuses) == "n1"
    assert leader_of({"n1": None}) is None


@pytest.mark.heavy
@given_examples(10, slow=30, seed=st.integers(0, 2**32), interval_s=st.sampled_from([0.5, 5.0, 20.0]))
def test_any_schedule_is_executed_and_healed(seed: int, interval_s: float) -> None:
    played = stage(seed)
    schedule = generate_schedule(played.world.random("nemesis"), KINDS, time_limit_s=40, interval_s=interval_s)
    played.play(*with_times(schedule))
    assert played.cluster.healthy
    for row in coverage(played.recorder.events, tuple(KINDS)):
        assert row["effective"] == row["lifted"] <= row["asked"]


def test_one_seed_gives_one_history() -> None:
    def events(seed: int) -> list[object]:
        played = stage(seed)
        schedule = generate_schedule(played.world.random("nemesis"), KINDS, time_limit_s=30)
        played.play(*with_times(schedule))
        return list(played.recorder.events)

    assert events(3) == events(3)
    assert events(3) != events(4)


def test_deposed_leader_can_be_killed() -> None:
    played = stage()
    after(played.world, 2, lambda: setattr(played.cluster, "leader", "n4"))
    played.play((1, BEGIN), (1.5, Heal("f1")), (3, Inject("kill", "deposed", id="f2")), (4, Heal("f2")))
    begun = next(event for event in played.recorder.events if event.fault == "f2")
    assert begun.value["targets"] == ["n1"]
