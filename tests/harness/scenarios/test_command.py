"""`raftstorm run --scenario`, on a textbook server without pre-vote, in virtual time."""

import asyncio
import json
import time

import pytest

from benchmarks.raft_invariants.textbook import Raft
from raftstorm.harness.driver import raft_polls
from raftstorm.harness.errors import BadInput
from raftstorm.harness.scenarios.catalog import SCENARIOS
from raftstorm.harness.scenarios.player import ScenarioPlayer
from raftstorm.harness.scenarios.scenario import Witness
from raftstorm.harness.steering.controller import Controller
from tests import virtual_time
from tests.command import command_output
from tests.harness.scenarios import virtual_textbook
from tests.sampling import sizes

pytestmark = [pytest.mark.usefixtures("textbook"), pytest.mark.heavy]
SYSTEM = ("--system", virtual_textbook.__file__)
CLUSTER = (*SYSTEM, "--cluster", "local", "--nodes", "3")


def run(scenarios, *arguments, **parameters):
    settings = [f"--param={name}={value}" for name, value in parameters.items()]
    _, out, _ = command_output("run", *CLUSTER, "--scenario", scenarios, *settings, *arguments, "--runs=1", "--json")
    return json.loads(out)


def outcomes(verdict):
    return {each["name"]: each["outcome"] for each in verdict["scenarios"]}


def replace_figure_8(monkeypatch, steps):
    """For tests of what follows the steps."""
    monkeypatch.setitem(SCENARIOS, "figure-8", SCENARIOS["figure-8"]._replace(needs=(), steps=steps, tries={}))


@pytest.mark.parametrize(
    ("mistake", "scenario", "rule"),
    [
        ("forget-term", "crash-after-vote", "terms-are-kept"),
        ("forget-vote", "crash-after-vote", "votes-are-kept"),
        ("never-sync", "crash-after-acknowledgement", "entries-are-kept"),
        ("vote-by-length", "old-log-campaigns", "voters-compare-logs"),
        ("vote-twice", "two-candidates", "one-leader-a-term"),
        ("count-old-votes", "late-vote", "elected-by-a-quorum"),
        ("commit-alone", "short-stale-log", "committed-by-a-quorum"),
        ("keep-match", "late-acknowledgement", "committed-by-a-quorum"),
        ("commit-old-terms", "figure-8", "own-term-is-counted"),
        ("keep-log-after-snapshot", "long-stale-log-gets-snapshot", "snapshots-replace-other-logs"),
        ("merge-snapshot", "short-stale-log-gets-snapshot", "same-log-same-state"),
        ("no-back-up", "short-log-campaigns", "everybody-catches-up"),
    ],
)
def test_a_mistake_is_named_by_the_rule_that_it_breaks(mistake, scenario, rule):
    verdict = run(scenario, "--nodes", "5" if mistake == "keep-match" else "3", mistake=mistake)
    assert (verdict["verdict"], outcomes(verdict)) == ("invalid", {scenario: "violated"})
    assert verdict["anomalies"][0]["details"]["rule"] == rule


def test_any_fault_of_its_scenario_may_have_caused_a_stall(monkeypatch):
    def receive(raft, message, receive=Raft.receive):
        if not raft.__dict__.setdefault("has_restarted", raft.term > 1):
            receive(raft, message)

    monkeypatch.setattr(Raft, "receive", receive)
    verdict = run("crash-around-truncation", "--seed=1")
    details = verdict["anomalies"][0]["details"]
    assert "lost power" in json.dumps(verdict["cause"])
    assert (details["rule"], "power failure" in details["after"]) == ("everybody-catches-up", True)


def test_a_server_that_locks_each_key_gets_a_long_stale_log(monkeypatch):
    def request(raft, message, respond, serve=Raft.request):
        uncommitted = raft.log[raft.commit - raft.base + 1 :]
        if message["op"] == "write" and any(entry and entry.get("key") == message["key"] for _, entry in uncommitted):
            respond({"ok": False, "definite": True, "error": "locked"})
        else:
            serve(raft, message, respond)

    monkeypatch.setattr(Raft, "request", request)
    assert outcomes(run("long-stale-log")) == {"long-stale-log": "passed"}


@pytest.mark.slow
def test_a_server_with_slow_reads_is_not_accused_of_failing_to_read_many_keys(monkeypatch):
    async def write_many_keys(stage):
        for _ in range(120):
            leader = await stage.elect()
            await stage.responses(leader, [stage.write(leader)])
        return Witness(leader, "", [])

    def request(raft, message, respond, serve=Raft.request):
        def respond_in_turn(response):
            raft.busy_until = max(getattr(raft, "busy_until", 0), raft.now()) + 0.1
            asyncio.get_running_loop().call_later(raft.busy_until - raft.now(), respond, response)

        serve(raft, message, respond_in_turn if message["op"] == "read" else respond)

    replace_figure_8(monkeypatch, write_many_keys)
    monkeypatch.setattr(Raft, "request", request)
    assert outcomes(run("figure-8", "--no-final-restart")) == {"figure-8": "passed"}


def test_a_snapshot_that_a_node_takes_itself_is_no_witness(monkeypatch):
    def apply(raft, apply=Raft.apply):
        raft.snapshot_every = 10**9  # it keeps its whole log, and so never sends a snapshot
        apply(raft)
        if raft.applied >= getattr(raft, "own", 0) + 25:
            raft.own = raft.applied

    def status(raft, status=Raft.status):
        return status(raft) | {"snapshot_index": getattr(raft, "own", 0)}

    monkeypatch.setattr(Raft, "apply", apply)
    monkeypatch.setattr(Raft, "status", status)
    assert outcomes(run(name := "short-stale-log-gets-snapshot", "--seed=1")) == {name: "not reached"}


@pytest.mark.slow
def test_a_late_acknowledgement_waits_for_a_follower_that_gets_one_entry_at_a_time(monkeypatch):
    monkeypatch.setattr("benchmarks.raft_invariants.textbook.BATCH", 1)
    verdict = run("late-acknowledgement", "--nodes=5", "--seed=1", mistake="keep-match")
    assert outcomes(verdict) == {"late-acknowledgement": "violated"}


@sizes("seeds", 1, slow=12)
def test_the_correct_server_is_valid_whichever_fields_it_reports(seeds):
    fields = ["nothing", "vote+hash+snapshot_index", "last_term", "last_index+last_term", "applied+hash", "commit"]
    for seed in range(seeds):
        verdict = run("all", f"--seed={seed}", f"--nodes={3 + seed // 6 * 2}", left_out=fields[seed % 6])
        assert verdict["verdict"] == "valid", seed
        assert [*outcomes(verdict).values()].count("passed") >= (19 if seed == 0 else 8)


def test_after_a_violation_the_rest_are_played_on_a_fresh_cluster_and_a_replay_plays_the_violated_one():
    verdict = run("short-stale-log,figure-8,two-candidates", mistake="commit-old-terms")
    assert outcomes(verdict) == {"two-candidates": "passed", "figure-8": "violated", "short-stale-log": "passed"}
    assert [each["verdict"] for each in verdict["runs"]] == ["invalid", "valid"]
    code, out, _ = command_output("replay", verdict["run"], *SYSTEM, "--json")
    assert (code, outcomes(json.loads(out))) == (1, {"figure-8": "violated"})


@pytest.mark.parametrize(
    ("scenario", "argument", "missing"),
    [
        ("figure-8", "--param=left_out=last_term", "needs last_term"),
        ("figure-8", "--param=left_out=commit+applied", "needs term, and commit or applied"),
        ("late-acknowledgement", "--nodes=3", "needs five nodes"),
        ("transfer-loses-leader", "--nodes=3", "needs transfer_leadership()"),
        ("crash-after-vote", "--not-promised=durability", "needs kill faults"),
        ("two-candidates", "--nemesis=partition", "needs pause faults"),
        ("crash-around-snapshot", "--param=snapshot_every=1000", "needs smaller snapshot settings"),
    ],
)
def test_a_run_that_reaches_nothing_is_unknown_and_says_what_was_missing(scenario, argument, missing):
    verdict = run(scenario, argument)
    assert (verdict["verdict"], outcomes(verdict)) == ("unknown", {scenario: "not reached"})
    assert verdict["scenarios"][0]["text"].startswith(missing)


def test_a_node_that_leaves_out_its_position_is_not_behind():
    verdict = run("short-stale-log", left_out="commit+applied", reports_all="n1")
    assert verdict["scenarios"][0]["text"] == "needs term, and commit or applied, from every node"


def test_the_name_of_a_family_stands_for_its_scenarios():
    verdict = run("stale-logs,figure-8", "--jobs=1")
    families = {each["name"]: each["family"] for each in verdict["scenarios"]}
    assert families == {
        "figure-8": "commitment",
        "deposed-leader-appends": "stale-logs",
        "short-stale-log": "stale-logs",
        "long-stale-log": "stale-logs",
    }


def test_a_rule_can_be_withdrawn():
    verdict = run("figure-8,short-stale-log", "--not-promised=own-term-is-counted", mistake="commit-old-terms")
    assert (verdict["verdict"], outcomes(verdict)["figure-8"]) == ("valid", "not reached")
    assert verdict["scenarios"][0]["text"] == 'needs the promise of "Current-term commit rule"'


@pytest.mark.parametrize(
    ("argument", "text"),
    [
        ("--scenario=figure8", "figure-8"),
        ("--nodes=4", "3, 5 or 7 nodes"),
        ("--nemesis=none", "need partition faults"),
        ("--not-promised=raft-invariants", "which is withdrawn"),
        ("--interactive", "cannot be combined with --interactive"),
    ],
)
def test_bad_input_is_refused(argument, text):
    code, _, error = command_output("run", *CLUSTER, "--scenario=all", argument)
    assert code == 3
    assert text in error


def test_a_live_run_narrates_a_scenario_and_its_replay_plays_the_violated_one(monkeypatch):
    dialogue = [
        ("wait 1s", "waited"),
        ("pause n1", "n1 paused"),
        ("scenario figure-8", "use `heal` first"),
        ("heal", "healed"),
        ("scenario figure8", "did you mean 'figure-8'"),
        ("scenario short-stale-log", "✓ short-stale-log passed"),
        ("wait until serving", "the cluster serves"),
        ("scenario figure-8", "✗ figure-8 violated"),
        ("scenario late-vote", "start a new run"),
        ("wait until serving", "the cluster serves"),
        ("stop", "stopping"),
    ]
    responses, events = [], []

    async def type_commands(controller):
        controller.listen(events.append)
        for line, _ in dialogue:
            try:
                responses.append((await controller.execute(line.split()))["text"])
            except BadInput as error:
                responses.append(str(error))

    with monkeypatch.context() as patch:
        patch.setattr(Controller, "watch", type_commands)
        _, out, _ = command_output("run", *CLUSTER, "--interactive", "--param=mistake=commit-old-terms", "--json")
    assert [text for (_, part), text in zip(dialogue, responses, strict=True) if part not in text] == []
    assert "figure-8: disconnect all nodes" in [each["text"] for each in events if each["event"] == "scenario"]
    verdict = json.loads(out)
    assert outcomes(verdict) == {"short-stale-log": "passed", "figure-8": "violated"}
    _, out, _ = command_output("replay", verdict["run"], *SYSTEM, "--json")
    assert outcomes(json.loads(out)) == {"figure-8": "violated"}


def test_a_node_whose_polls_are_too_old_for_the_check_still_counts_towards_a_majority(monkeypatch):
    async def long_outage(stage):
        near, _ = stage.halves(leader := await stage.elect())
        await stage.connect([leader, *near])
        await stage.commit(leader)
        await stage.crash(*near)
        await stage.sleep(6)
        return Witness(leader, "the only other copy was down", [])

    replace_figure_8(monkeypatch, long_outage)
    monkeypatch.setattr(raft_polls, "RECENT_LINES", 200)
    assert outcomes(run("figure-8")) == {"figure-8": "passed"}


def test_a_live_run_plays_no_scenario_once_a_node_may_have_lost_its_log(monkeypatch):
    responses = []

    async def type_commands(controller):
        for line in ("wait 1s", "kill n1", "heal", "scenario short-stale-log", "stop"):
            try:
                responses.append((await controller.execute(line.split()))["text"])
            except BadInput as error:
                responses.append(str(error))

    monkeypatch.setattr(Controller, "watch", type_commands)
    command_output("run", *CLUSTER, "--interactive", "--not-promised=durability")
    assert "start a new run" in responses[3]


@pytest.mark.parametrize("is_reported", [True, False])
def test_a_link_that_tcp_has_not_resumed_is_no_stall(is_reported, monkeypatch):
    resumes_s = {}

    async def long_cut(stage):
        rest = stage.others(behind := stage.others(await stage.elect())[0])
        await stage.connect(rest)
        await stage.commit(*rest)
        resumes_s[behind] = time.monotonic() + 25
        return Witness(behind, "a node was cut off for long", [])

    def is_stuck(nodes):
        return any(time.monotonic() < resumes_s.get(node, 0) for node in nodes)

    async def is_backing_off():
        return is_reported and is_stuck(resumes_s)

    def with_backoff(*arguments, original=virtual_time._FakeCluster.capabilities):
        capabilities = original(*arguments)
        links, send = capabilities.network, capabilities.network.send
        links.send, links.is_backing_off = lambda link, text: is_stuck(link) or send(link, text), is_backing_off
        return capabilities

    replace_figure_8(monkeypatch, long_cut)
    monkeypatch.setattr(virtual_time._FakeCluster, "capabilities", with_backoff)
    assert outcomes(run("figure-8")) == {"figure-8": "passed" if is_reported else "violated"}


def test_figure_8_is_reached_on_a_server_that_cannot_copy_a_long_log_in_time(monkeypatch):
    def replicate(raft, peer, send=Raft.replicate):
        if raft.log[-1][0] == raft.term or raft.last - raft.commit < 50:
            send(raft, peer)

    monkeypatch.setattr(Raft, "replicate", replicate)
    assert outcomes(run("figure-8", "--seed=1")) == {"figure-8": "passed"}


def test_a_failure_of_two_clusters_is_described_once():
    arguments = "--scenario=short-log-campaigns,old-log-campaigns", "--param=mistake=no-back-up", "--runs=1"
    out = command_output("run", *CLUSTER, *arguments)[1]
    assert (out.count("INVALID"), out.count("\nAnomaly ")) == (1, 1)


def test_a_cluster_waits_for_another_to_find_that_there_are_no_snapshots(monkeypatch):
    require_snapshots = ScenarioPlayer._require_snapshots

    async def while_another_tries(player, play):
        with player._learnt() as learnt:
            learnt.snapshot_trial = "another"

        def end_trial():
            with player._learnt() as learnt:
                learnt.no_snapshots = "what the other has found"
                learnt.snapshot_trial = ""

        asyncio.get_running_loop().call_later(2, end_trial)
        await require_snapshots(player, play)

    monkeypatch.setattr(ScenarioPlayer, "_require_snapshots", while_another_tries)
    [play] = run("crash-around-snapshot")["scenarios"]
    assert play["text"] == "needs what the other has found"


@pytest.mark.parametrize("stated_s", [None, 15])
def test_a_long_wait_says_how_to_shorten_a_limit_that_was_not_stated(tmp_path, stated_s):
    client = tmp_path / "client.py"
    client.write_text(
        "from tests.harness.scenarios import virtual_textbook as book\n"
        f"class Own(book.Textbook): recovery_timeout_s = {stated_s}\n"
        "SYSTEM = book.TextbookSystem(Own)\n"
    )
    options = "--scenario=short-log-campaigns", "--param=mistake=no-back-up", "--runs=1"
    _, _, err = command_output("run", "--system", str(client), "--cluster=local", "--nodes=3", *options)
    assert ("waits up to 60 s for progress" in " ".join(err.split())) == (stated_s is None)
