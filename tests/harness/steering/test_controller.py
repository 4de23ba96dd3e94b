"""The command controller, in virtual time against a scripted fake cluster."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from raftstorm.checkers.events import Event, EventType
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis import Nemesis, Stop, load_kinds
from raftstorm.harness.nemesis.leadership import Leadership
from raftstorm.harness.steering.controller import Controller, status_text
from raftstorm.harness.steering.parser import joined_commands
from raftstorm.harness.world.sync import Queue
from raftstorm.harness.world.virtual import VirtualWorld
from tests.command import command
from tests.harness.nemesis.fakes import FakeCluster, FakeRecorder

KINDS = load_kinds(["partition", "kill", "pause", "clock"])


class FakeMonitor(Monitor):
    """Sees the fake cluster as it is."""

    def __init__(self, cluster: FakeCluster) -> None:
        self.cluster = cluster
        self.looked_s: list[float] = []
        self.leadership = Leadership(VirtualWorld(0), None, (), self.view)

    def view(self) -> Any:
        return self.cluster.statuses()

    @property
    def samples(self) -> Any:
        raise AssertionError("unexpected status request")

    def poll_faster(self, seconds: float) -> None:
        self.looked_s.append(seconds)


class Recorder(FakeRecorder):
    observe: Callable[[Event], object] = print

    def record(self, **fields: Any) -> Event:
        event = super().record(**fields)
        self.observe(event)
        return event


def run_controller(
    body: Callable[[Controller, FakeCluster], Coroutine[Any, Any, Any]], **scripts: list[str]
) -> Recorder:
    """Runs the body concurrently with a nemesis and returns the recorder."""
    world = VirtualWorld(0)
    cluster = FakeCluster(world, scripts=scripts)
    recorder = Recorder(world)
    queue: Queue[Any] = Queue(world)
    nemesis = Nemesis(world, KINDS, cluster.capabilities, recorder, cluster.statuses)
    steering = Controller(
        world,
        KINDS,
        cluster.nodes,
        FakeMonitor(cluster),
        put=queue.put,
        give_up=nemesis.give_up,
        finish=lambda: None,
        load=200.0,
        drawn=True,
    )
    recorder.observe = steering.observe

    async def play() -> None:
        running = world.spawn(nemesis.run(queue), name="nemesis")
        await body(steering, cluster)
        queue.put(Stop())
        await running

    world.run(play())
    return recorder


def test_a_fault_returns_its_evidence_and_expires() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        response = await steering.execute(["kill", "leader", "--for", "5s"])
        assert (response["fault"], response["targets"], response["evidence"]) == ("h1", ["n1"], {"did": "kill"})
        assert response["text"] == "n1 killed (h1, for 5 s)"
        await cluster.world.sleep(4.9)
        assert cluster.down == {"n1"}
        await cluster.world.sleep(0.2)
        assert not cluster.down

    assert run_controller(body).lines == ["h1 begin ok", "h1 end ok"]


@pytest.mark.parametrize(
    "typed", [["pause leader --for 2s; clock leader -30s"], ["pause", "n1", ";", "clock", "n1", "-30s;"]]
)
def test_joined_faults_begin_together_and_are_repeated_together(typed: list[str]) -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        response = await steering.execute(typed)
        assert [(each["fault"], each["targets"]) for each in response["faults"]] == [("h1", ["n1"]), ("h2", ["n1"])]
        await steering.execute(["heal"])
        assert [each["fault"] for each in (await steering.execute(["again"]))["faults"]] == ["h3", "h4"]

    first, second = run_controller(body).events[:2]
    assert [(first.f, first.type), (second.f, second.type)] == [("pause", "invoke"), ("clock", "invoke")]
    assert first.time == second.time


def test_a_semicolon_within_a_word_joins_nothing() -> None:
    assert joined_commands(["vacuum", "n1", "sql=a;b;"]) == [["vacuum", "n1", "sql=a;b;"]]


def test_a_quoted_parameter_keeps_its_semicolons_and_spaces() -> None:
    vacuum = ["vacuum", "n1", "sql=begin; commit;"]
    assert joined_commands(vacuum) == [vacuum]
    assert joined_commands([*vacuum, ";", "kill", "n2"]) == [vacuum, ["kill", "n2"]]


@pytest.mark.parametrize(
    ("typed", "error"),
    [
        ("kill n2;pause n3", r"Try `kill n2; pause n3`\.$"),
        ("kill n2 --for=3s;pause n3", r"Try `kill n2 --for=3s; pause n3`\.$"),
        ("pause n2;heal", "Only faults can begin together"),
    ],
)
def test_a_semicolon_without_a_space_gets_no_hint_that_hits_another_node(typed: str, error: str) -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        with pytest.raises(BadInput, match=error):
            await steering.execute(typed.split())

    assert run_controller(body).lines == []


def test_undo_takes_the_last_of_the_faults_that_began_at_one_time() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        await steering.execute(["pause n2; pause n3"])
        assert (await steering.execute(["undo"]))["targets"] == ["n3"]

    run_controller(body)


def test_if_one_of_the_joined_faults_fails_none_stays() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        with pytest.raises(BadInput, match="Only faults can begin together: give `stop` as"):
            await steering.execute(["kill n1; stop"])
        with pytest.raises(BadInput, match=r"n1 is held by another fault\. The other faults are being ended"):
            await steering.execute(["kill n1; pause n1"])
        await cluster.world.sleep(1)
        assert cluster.healthy
        await steering.execute(["note", "first;", "then"])

    assert run_controller(body).events[-1].value == {"text": "first; then"}


def test_a_fault_without_a_target_is_not_postponed() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        await steering.execute(["kill", "n1", "--for", "2s"])
        with pytest.raises(BadInput, match="kill has no target: n1 is held by another fault"):
            await steering.execute(["kill", "n1"])
        with pytest.raises(BadInput, match="there is no known leader"):
            await steering.execute(["pause", "leader"])
        await cluster.world.sleep(10)
        assert cluster.healthy

    lines = run_controller(body).lines
    assert lines == ["h1 begin ok", "h2 begin fail no-target", "h3 begin fail no-target", "h1 end ok"]


def test_an_ineffective_fault_is_refused() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        with pytest.raises(BadInput, match="kill n2 had no effect: n3: no kill"):
            await steering.execute(["kill", "n2"])
        await cluster.world.sleep(5)

    assert run_controller(body, kill=["weak", "fine"]).lines == ["h1 begin fail no-effect"]


def test_a_partly_applied_fault_is_lifted() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        with pytest.raises(BadInput, match="had no effect"):
            await steering.execute(["cut", "n1", "n2"])
        await cluster.world.sleep(5)

    lines = run_controller(body, cut=["weak"], heal=["weak"] * 8 + ["fine"]).lines
    assert lines == ["h1 begin fail no-effect", "h1 end ok"]


def test_undo_takes_the_last_one_or_the_one_that_is_named() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        for words in ("kill n1", "clock n4 -30s", "cut n2 n3"):
            await steering.execute(words.split())
        assert (await steering.execute(["undo"]))["fault"] == "h3"
        assert (await steering.execute(["undo", "1"]))["fault"] == "h1"
        with pytest.raises(BadInput, match="`undo h2` ends"):
            await steering.execute(["undo", "h1"])
        assert (await steering.execute(["undo"]))["fault"] == "h2"
        with pytest.raises(BadInput, match="No fault is active"):
            await steering.execute(["undo"])
        assert cluster.healthy

    run_controller(body)


def test_heal_also_disables_random_faults() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        for words in ("kill n1 --hold", "partition n2 / n3"):
            await steering.execute(words.split())
        assert steering.drawn
        await steering.execute(["heal"])
        assert cluster.healthy
        assert not steering.drawn
        await steering.execute(["random-faults", "on"])
        assert steering.drawn
        await steering.execute(["random-faults", "off"])
        assert not steering.drawn
        await steering.execute(["random-faults", "on"])
        assert (await steering.execute(["again", "--for", "1s"]))["text"].endswith("(h3, for 1 s)")

    run_controller(body)


def test_healing_keeps_no_command_waiting() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        await steering.execute(["kill", "n1"])
        healing = cluster.world.spawn(steering.execute(["heal"]), name="heal")
        await cluster.world.sleep(0.001)
        began = cluster.world.now()
        await steering.execute(["note", "while", "it", "heals"])
        await steering.execute(["pause", "n2"])
        assert cluster.world.now() - began < 50_000_000
        assert not healing.done()
        await steering.execute(["undo", "2"])
        await healing

    run_controller(body, restart=["weak", "weak", "fine"])


def test_a_fault_on_an_unreachable_node_counts_as_active() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        with pytest.raises(BadInput, match=r"could not be verified: .* \(h1, for 30 s\)"):
            await steering.execute(["kill", "n1"])
        await steering.execute(["undo"])

    assert run_controller(body, kill=["lost", "fine"]).lines == ["h1 begin info control", "h1 end ok"]


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("", "No command was given"),
        ("stauts", "Try `status`"),
        ("failover", "Try `kill leader`"),
        *((words, "'.*': `help` lists the commands") for words in ("klil leader", "save", "verdict", "top")),
        ("wait", "wait takes a duration"),
        ("wait -1s", "wait takes a duration"),
        ("wait until serving --for 2s", "No write succeeded within 2 s"),
        ("logs", "logs takes a node"),
        ("logs n1 0", "logs takes a node"),
        ("logs n9", "there is no node 'n9'"),
        ("logs n1", "The log of n1 cannot be read"),
        ("power n1", "does not support power faults"),
        *((words, "works only in the simulator") for words in ("run 1s", "step", "back", "drop 3", "help step")),
        ("load", "load takes operations per second"),
        ("load fast", "not 'fast'"),
        ("load -1", "not '-1'"),
        ("load nan", "not 'nan'"),
        ("note", "note takes a text"),
        ("random-faults maybe", "use `random-faults on` or"),
        ("again", "no earlier fault"),
        ("heal n1", "No fault is active"),
        ("clock n1", "offset_s"),
    ],
)
def test_invalid_commands(words: str, message: str) -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        with pytest.raises(BadInput, match=message):
            await steering.execute(words.split())

    assert run_controller(body).events == []


def request(steering: Controller, cluster: FakeCluster, f: str, type: EventType) -> None:
    steering.observe(Event(index=0, time=cluster.world.now(), process=0, type=type, f=f, value=None))


def test_reads_do_not_end_an_outage() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        events: list[dict[str, Any]] = []
        steering.listen(events.append)
        quiet_since = None
        served, refused = [("write", EventType.OK)], [("write", EventType.INFO), ("read", EventType.OK)]
        for f, outcome in served + 5 * refused + served:
            request(steering, cluster, f, EventType.INVOKE)
            await cluster.world.sleep(0.4)
            request(steering, cluster, f, outcome)
            quiet_since = steering._check_clients(quiet_since)
        assert [event["text"] for event in events] == ["no write succeeds", "writes resume after a gap of 4400 ms"]

    run_controller(body)


def test_waiting_for_a_time_and_for_timed_faults() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        for line in ("kill n1 --for 50s", "pause n2 --hold", "wait 40s"):
            await steering.execute(line.split())
        assert (cluster.world.now() // 10**9, cluster.down) == (40, {"n1"})
        await steering.execute(["wait", "until", "healed"])
        assert (cluster.world.now() // 10**9, cluster.down, cluster.healthy) == (50, set(), False)

    run_controller(body)


def test_only_a_write_that_was_sent_afterwards_shows_that_the_cluster_serves() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        request(steering, cluster, "write", EventType.INVOKE)
        await cluster.world.sleep(1)
        waiting = cluster.world.spawn(steering.execute(["wait", "until", "serving"]), name="wait")
        await cluster.world.sleep(1)
        request(steering, cluster, "write", EventType.OK)
        for f, outcome in (("read", EventType.OK), ("write", EventType.INFO), ("write", EventType.OK)):
            await cluster.world.sleep(1)
            assert not waiting.done()
            request(steering, cluster, f, EventType.INVOKE)
            request(steering, cluster, f, outcome)
        assert (await waiting)["text"].startswith("the cluster serves, after 4.")

    run_controller(body)


def test_logs_shows_the_last_lines_as_text() -> None:
    async def read_log(node: str) -> str:
        return f"old\nstarted {node}\n\x1b[2Jelected\n"

    async def body(steering: Controller, cluster: FakeCluster) -> None:
        steering.read_log = read_log
        first, second = (await steering.execute(["logs", "leader", "2"]))["text"].splitlines()
        assert (first, "\x1b" in second, second.endswith("elected")) == ("n1: started n1", False, True)

    run_controller(body)


def test_a_brief_gap_is_not_an_event() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        events: list[dict[str, Any]] = []
        steering.listen(events.append)
        quiet_since = None
        for gap_s in (0.1, 0.6, 0.3, 2.0, 0.1):
            request(steering, cluster, "write", EventType.INVOKE)
            await cluster.world.sleep(gap_s)
            quiet_since = steering._check_clients(quiet_since)
            request(steering, cluster, "write", EventType.OK)
            quiet_since = steering._check_clients(quiet_since)
        assert [event["text"] for event in events][1:] == ["writes resume after a gap of 2000 ms"]

    run_controller(body)


def test_pending_commands_fail_when_the_main_phase_ends() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        request = cluster.world.spawn(steering.execute(["kill", "n1"]), name="request")
        await cluster.world.sleep(0.001)
        steering.over()
        with pytest.raises(BadInput, match="the main phase has ended"):
            await request

    run_controller(body)


@pytest.mark.parametrize("words", ["undo", "heal"])
def test_a_failed_undo_can_be_retried(words: str) -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        await steering.execute(["kill", "n1"])
        with pytest.raises(BadInput, match="still active"):
            await steering.execute(["undo"])
        await steering.execute([words])
        assert cluster.healthy

    assert run_controller(body, restart=["weak"] * 8 + ["fine"]).lines[-1] == "h1 end ok"


def test_an_election_is_timed_from_the_fault_that_hit_the_leader() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        events: list[dict[str, Any]] = []
        steering.observe_leader("n1", 1)
        steering.listen(events.append)
        for line in ("kill n1", "undo", "pause n3"):
            await steering.execute(line.split())
            await cluster.world.sleep(0.1)
        steering.observe_leader("n2", 2)
        assert events[-1]["text"] == f"n2 leads term 2, {cluster.world.now() / 1e6:.0f} ms after the kill"

    run_controller(body)


def test_an_election_is_not_credited_to_the_clock_fault_that_came_with_a_pause() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        events: list[dict[str, Any]] = []
        steering.observe_leader("n1", 1)
        steering.listen(events.append)
        await steering.execute(["pause n1; clock n1 -30s"])
        steering.observe_leader("n2", 2)
        assert events[-1]["text"].endswith("after the pause")

    run_controller(body)


def test_help_lists_commands_kinds_and_variants(capsys: pytest.CaptureFixture[str]) -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        for line, expected in {"?": "isolate leader", "help faults": "kill, pause", "help kill": "majority"}.items():
            assert expected in (await steering.execute(line.split()))["text"]

    run_controller(body)
    assert command("do", "help", "--results", "no-such-directory") == 0
    assert "isolate leader" in capsys.readouterr().out


def test_nothing_is_done_after_the_main_phase() -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        steering.over()
        with pytest.raises(BadInput, match="the main phase has ended"):
            await steering.execute(["kill", "n1"])

    assert run_controller(body).events == []


@pytest.mark.parametrize(("term", "text"), [(3, "n1 leads term 3; "), (0, "n1 leads; ")])
def test_status_omits_the_term_of_a_system_without_terms(term: int, text: str) -> None:
    status = {"seconds": [], "faults": [], "nodes": [{"name": "n1", "role": "leader", "term": term}]}
    assert status_text(status).startswith(text)


@pytest.mark.parametrize(("terms", "text"), [((0, 0), "2 nodes lead: n1, n2; "), ((1, 2), "n2 leads term 2; ")])
def test_status_shows_two_leaders_unless_a_term_decides(terms: tuple[int, int], text: str) -> None:
    nodes = [{"name": f"n{number}", "role": "leader", "term": term} for number, term in enumerate(terms, start=1)]
    assert status_text({"seconds": [], "faults": [], "nodes": nodes}).startswith(text)


def test_a_response_describes_the_faults_that_remain() -> None:
    conversation = {
        "clock n4 -30s --hold": "the clock of n4: 30 s behind (h1, until undone)",
        "clock n4 10s": "the clock of n4: 10 s ahead; n4 is now 20 s behind (h2, for 30 s)",
        "undo h2": "clock on n4 ended; n4 is now 30 s behind (h2)",
        "heal n4": "n4 clock restored (h1)",
        "isolate n2": "n2 | n1 n3 n4 n5 partitioned (h3, for 30 s)",
        "partition n2 | n3": "n2 and n3 partitioned; still active: h3 n2 | n1 n3 n4 n5 (h4, for 30 s)",
        "undo": "partition on n2 n3 ended; still active: h3 n2 | n1 n3 n4 n5 (h4)",
    }

    async def body(steering: Controller, cluster: FakeCluster) -> None:
        for line, response in conversation.items():
            assert (await steering.execute(line.split()))["text"] == response
            await cluster.world.sleep(1)

    run_controller(body)


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("kil leader", "kill leader"),
        ("kill laeder", "kill leader"),
        ("frezee n3 5s", "pause n3 --for 5s"),
        ("clock n4", "clock n4 1s"),
        ("please kill n2", "kill n2"),
        ("load 50 each second", "load 50"),
    ],
)
def test_the_suggested_command_works(typed: str, hint: str) -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        with pytest.raises(BadInput, match=f"Try `{hint}`"):
            await steering.execute(typed.split())
        assert cluster.healthy
        await steering.execute(hint.split())

    run_controller(body)


@pytest.mark.parametrize("typed", ["kill n9", "storm", "stop now", "partition n1 n2 n3 n4 n5"])
def test_no_hint_invents_a_target_or_ends_the_run(typed: str) -> None:
    async def body(steering: Controller, cluster: FakeCluster) -> None:
        with pytest.raises(BadInput) as refusal:
            await steering.execute(typed.split())
        assert "Try" not in str(refusal.value)

    run_controller(body)


def test_an_outage_names_the_faults_in_force_and_none_that_has_ended() -> None:
    events = []

    async def body(steering: Controller, cluster: FakeCluster) -> None:
        world = cluster.world
        steering.listen(events.append)
        await steering.execute(["clock", "n2", "+2m", "--for", "1s"])
        await steering.execute(["isolate", "n1", "--hold"])
        for kind in (EventType.INVOKE, EventType.OK, EventType.INVOKE):
            steering.observe(Event(index=0, time=world.now(), process=0, type=kind, f="write", key="k", value=1))
        await world.sleep(1.5)
        steering._check_clients(None)

    run_controller(body)
    [text] = [event["text"] for event in events if event["event"] == "quiet"]
    assert text.startswith("no write succeeds; in force: h2 n1 | ")
    assert "clock" not in text
