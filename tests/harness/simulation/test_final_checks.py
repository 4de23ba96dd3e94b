"""Each end-of-run mechanism finds a planted bug that the same run misses without it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from raftstorm.checkers.events import FINAL_RESTART
from raftstorm.checkers.history import decode
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.run.in_memory_check import verdict_in_memory
from raftstorm.harness.simulation import swarm
from raftstorm.harness.simulation.bundled.application_checker import DuplicateChecker, KeyValueChecker
from raftstorm.harness.simulation.final_checks import FinalChecks
from raftstorm.harness.simulation.simulate import Simulated, simulate
from raftstorm.node_image.driver import wire
from raftstorm.node_image.driver.node import Node
from raftstorm.node_image.driver.tracer import Tracer
from raftstorm.node_image.raft import Raft
from raftstorm.node_image.raft.leader import Leadership
from raftstorm.node_image.raft.messages import AppendEntries, TimeoutNow
from raftstorm.node_image.raft.progress import Progress
from raftstorm.node_image.replica import Replica, command_handlers
from raftstorm.node_image.replica.command import Operation
from raftstorm.node_image.replica.command import decode as decode_command
from raftstorm.node_image.replica.expiry import Timers
from raftstorm.node_image.replica.session import Sessions
from raftstorm.node_image.storage import Storage, snapshot_file
from tests.harness.search.helpers import experiment
from tests.harness.simulation import clusters

Patch = pytest.MonkeyPatch
SMALL_LOG = {"snapshot_every_entries": 10, "trailing_entries": 5, "segment_bytes": 500, "session_ttl_entries": 10_000}


@pytest.fixture(autouse=True)
def small_log(monkeypatch: Patch) -> None:
    create = swarm.node_settings
    monkeypatch.setattr(swarm, "node_settings", lambda **settings: create(**settings | SMALL_LOG))


def run(**options: Any) -> Simulated:
    defaults = {"nodes": 3, "nemesis": "none", "time_limit": 2, "rate": 80, "workload": "register"}
    return simulate(create_plan(experiment(**defaults | options)))


def root_cause(**options: Any) -> str | None:
    cause = verdict_in_memory(run(**options))["cause"]
    return cause and cause["rule"]


def after(patch: Patch, owner: type, method: str, action: Callable[..., object]) -> None:
    """Calls `action` with the method's arguments after every call."""
    original = getattr(owner, method)

    def wrapper(*arguments: Any) -> Any:
        result = original(*arguments)
        action(*arguments)
        return result

    patch.setattr(owner, method, wrapper)


def keep_segments(patch: Patch) -> None:
    patch.setattr(Storage, "_remove_obsolete", lambda self: [])


def keep_entries(patch: Patch) -> None:
    patch.setattr(Raft, "compact", lambda self, snapshot: None)


def leak_inflight_bytes(patch: Patch) -> None:
    after(patch, Progress, "sent", lambda self, *_: setattr(self, "inflight_bytes", self.inflight_bytes + 1))


def probe_forever(patch: Patch) -> None:
    def send_probes(self: Leadership) -> None:
        state = self._state
        for follower, progress in self.replication.progress.items():
            if progress.match == state.log.last_index == state.log.committed:
                state.send(follower, AppendEntries(state.term, progress.match, state.term, progress.match, ()))

    after(patch, Leadership, "heartbeat", send_probes)


def never_expire(patch: Patch) -> None:
    patch.setattr(Timers, "begin", lambda self, keys, leases, now: None)


def refuse_transfers(patch: Patch) -> None:
    patch.setattr(Raft, "transfer_leadership", lambda self, to, now: None)


def skip_snapshot_checksum(patch: Patch) -> None:
    patch.setattr(snapshot_file, "_checksum", lambda payload: 0)


def drain_one_element(patch: Patch) -> None:
    patch.setitem(command_handlers._OPERATIONS, Operation.DRAIN, command_handlers._OPERATIONS[Operation.DEQUEUE])


def trace_no_snapshots(patch: Patch) -> None:
    patch.setattr(Tracer, "has_snapshot", lambda self, snapshot: None)


def trace_no_members(patch: Patch) -> None:
    patch.setattr(Tracer, "_members", lambda self: {})


def count_no_reads(patch: Patch) -> None:
    patch.setattr(Replica, "_count_local_read", lambda self, mode: None)


def execute_retries(patch: Patch) -> None:
    deduplicate = Sessions.deduplicate

    def ignore_last_result(self: Sessions, session: str, seq: int, opened: int, index: int) -> Any:
        last = self.last(session)
        return None if last and last.seq == seq else deduplicate(self, session, seq, opened, index)

    patch.setattr(Sessions, "deduplicate", ignore_last_result)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("plant", "rule"),
    [
        (keep_segments, "resources-are-released"),
        (keep_entries, "resources-are-released"),
        (leak_inflight_bytes, "resources-are-released"),
        (probe_forever, "idle-clusters-are-quiet"),
        (never_expire, "deadlines-expire"),
        (refuse_transfers, "requests-are-served"),
        (drain_one_element, "responses-follow-the-protocol"),
        (execute_retries, "retries-take-effect-once"),
        (skip_snapshot_checksum, "disk-faults-stop-the-node"),
        (trace_no_snapshots, "traces-are-current"),
        (trace_no_members, "traces-are-current"),
        (count_no_reads, "traces-are-current"),
    ],
)
def test_final_checks_find_what_the_history_hides(
    plant: Callable[[Patch], None], rule: str, monkeypatch: Patch
) -> None:
    async def skip(*_: object) -> None: ...

    plant(monkeypatch)
    assert root_cause() == rule
    monkeypatch.setattr(FinalChecks, "_run", skip)
    assert root_cause() is None


@pytest.mark.heavy
def test_sessions_must_expire(monkeypatch: Patch) -> None:
    assert root_cause(node_settings="session_ttl_entries=50") is None
    monkeypatch.setattr(Sessions, "expire", lambda self, index: None)
    assert root_cause(node_settings="session_ttl_entries=50") == "resources-are-released"


@pytest.mark.heavy
def test_final_restart_finds_state_that_is_not_recovered(monkeypatch: Patch) -> None:
    after(monkeypatch, Node, "_restore_recovered", lambda self, *_: self.replica._machine._state.values.clear())
    verdict = verdict_in_memory(run())
    assert verdict["verdict"] == "invalid"
    assert root_cause(final_restart=False) is None


@pytest.mark.heavy
def test_final_restart_extends_the_history_and_is_not_a_fault() -> None:
    plain, restarted = run(final_restart=False), run()
    assert restarted.history[: len(plain.history)] == plain.history
    added = decode(b"".join(restarted.history)).events[len(plain.history) :]
    assert [(event.f, event.fault) for event in added[:2]] == [(FINAL_RESTART, None)] * 2
    assert {event.f for event in added[2:]} == {"read"}
    verdict = verdict_in_memory(restarted)
    assert (verdict["verdict"], verdict["faults"]) == ("valid", [])


@pytest.mark.heavy
@pytest.mark.parametrize(("nemesis", "power_loss"), [("kill", False), ("power", True)])
def test_final_restart_cuts_the_power_where_the_run_does(nemesis: str, power_loss: bool) -> None:
    last = decode(b"".join(run(nemesis=nemesis).history)).nemesis[-1]
    assert (last.f, last.value["power_loss"]) == (FINAL_RESTART, power_loss)


@pytest.mark.heavy
def test_idempotent_command_executed_twice(monkeypatch: Patch) -> None:
    def propose_again(self: Replica, origin: object, data: bytes, now: float) -> None:
        if decode_command(data).operation == Operation.WRITE and self._raft.role == "leader":
            self._raft.propose([data], now)

    after(monkeypatch, Replica, "_propose", propose_again)
    assert root_cause() == "commands-execute-once"
    monkeypatch.setattr(DuplicateChecker, "on_commit", lambda self, entry: None)
    assert root_cause() is None


@pytest.mark.parametrize(
    ("retry", "rules"),
    [
        ({"ok": True, "index": 5, "token": 5}, []),
        ({"ok": False, "error": "no-leader"}, []),
        ({"ok": False, "error": "held"}, ["retries-take-effect-once"]),
    ],
)
def test_retry_must_repeat_the_first_result(retry: dict[str, Any], rules: list[str]) -> None:
    found: list[str] = []
    checker = DuplicateChecker(lambda rule, what, **details: found.append(rule))
    request = {"op": "acquire", "key": "k", "session": "s", "seq": 1}
    checker.on_response("n1", request, {"ok": True, "index": 5, "token": 5})
    checker.on_response("n2", request, retry)
    assert found == rules


@pytest.mark.heavy
def test_lost_response(monkeypatch: Patch) -> None:
    def drop_responses(self: Replica, entries: Any, now: float) -> None:
        if 20 <= entries[-1].index <= 40:
            self._replies.clear()

    after(monkeypatch, Replica, "commit", drop_responses)
    assert root_cause(time_limit=4) == "requests-get-responses"
    monkeypatch.setattr(KeyValueChecker, "on_close", lambda self, node, connection: None)
    assert root_cause(time_limit=4) is None


@pytest.mark.heavy
def test_root_cause_of_a_crash_quotes_the_exception(monkeypatch: Patch) -> None:
    def fail_at_entry_30(self: Replica, entries: Any, now: float) -> None:
        if entries[-1].index >= 30:
            raise KeyError("lost entry")

    after(monkeypatch, Replica, "commit", fail_at_entry_30)
    cause = verdict_in_memory(run())["cause"]
    line = fail_at_entry_30.__code__.co_firstlineno + 2
    assert cause["rule"] == "nodes-keep-running"
    assert f"at simulation/test_final_checks.py:{line} in fail_at_entry_30 with KeyError: 'lost entry'" in cause["text"]


def test_exception_in_the_message_codec_is_a_finding(monkeypatch: Patch) -> None:
    monkeypatch.setattr(wire, "_DECODERS", {})
    [finding] = run().findings
    assert finding.rule == "nodes-keep-running"
    assert "at driver/wire.py:" in finding.text


def test_new_leader_releases_the_reads_that_it_had_forwarded() -> None:
    cluster = clusters.started()
    clusters.pass_time(cluster, 0.5)
    old, new = clusters.lead(cluster), clusters.follower(cluster)
    old.pause()
    new.submit(lambda node, clocks: node.client_line(1, {"id": 1, "op": "read", "key": "k"}, clocks))
    new.receive(old.name, TimeoutNow(old.node.raft.term), cluster.world.now())
    old.kill()
    clusters.until(cluster, lambda: cluster.leader is new)
    assert new.node.backlog()["forwarded reads"] == 1
    clusters.pass_time(cluster, 11)
    assert new.node.backlog()["forwarded reads"] == 0
