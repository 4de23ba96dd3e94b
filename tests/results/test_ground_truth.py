"""Compares the claims of causes and summaries with what the simulator knows, while the analysis sees no traces.

The truth comes from the simulated network and processes, the nodes' traces and the log indexes. It is computed here by
brute force, without the model of the run.
"""

from bisect import bisect_right
from collections import Counter
from dataclasses import replace
from functools import partial
from unittest.mock import patch

import msgspec
import pytest

from raftstorm.checkers.events import FINAL_RESTART, EventType
from raftstorm.checkers.history import decode
from raftstorm.checkers.invariants import SetFull
from raftstorm.checkers.objects import ObjectLinearizability
from raftstorm.checkers.raft.catalog import INVARIANTS
from raftstorm.harness.batch.simulation_task import DEFAULTS
from raftstorm.harness.checking.verdict_json import verdict_object
from raftstorm.harness.run.in_memory_check import check_simulated, traces_of
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.schedules import from_timetable, write_script
from raftstorm.harness.simulation import safety
from raftstorm.harness.simulation.in_flight import MessageLog
from raftstorm.harness.simulation.simulate import simulate
from raftstorm.node_image.raft.types import EntryKind
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.storage.run_info import decode_run
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.headline import anomaly_title
from tests.sampling import sizes
from tests.spans import span

pytestmark = pytest.mark.heavy

MS = 1_000_000
ADD = 6
"""The first field of a command that adds to a counter."""
RESPONSE_NS = 100 * MS
"""A response or a poll shows the state of a node a little earlier."""
HYPOTHESES = ("applied-twice", "refused-but-applied", "never-applied")
STALE_READS = {
    "workload": "register",
    "nemesis": "partition,pause",
    "read-mode": "stale",
    "check-reads-as": "linearizable",
}
SCENARIOS = {
    "stale reads": STALE_READS,
    "stale sets": STALE_READS | {"workload": "set"},
    "restarts": STALE_READS | {"nemesis": "kill"},
    "deposed leader": {"workload": "register", "nemesis": "partition,pause", "bug": "read-without-confirming"},
    "early response": {"workload": "set", "nemesis": "partition,kill", "bug": "answer-on-append"},
    "refused write": {"workload": "set", "nemesis": "partition,pause", "bug": "deny-what-may-come"},
    "retries": {"workload": "counter", "nemesis": "partition,kill", "bug": "forward-again", "rate": 100},
    "no sync": {"workload": "set", "nemesis": "kill", "bug": "never-sync"},
    "small quorum": {"workload": "register,set", "nemesis": "partition", "bug": "short-majority"},
}


class Truth(MessageLog):
    """Observes a simulation. `states` has the nodes without a majority, and whether anything is disturbed."""

    def __init__(self):
        super().__init__()
        self.states = [(0, frozenset(), False)]
        self.down = set()

    def attach(self, cluster):
        super().attach(cluster)
        self.cluster = cluster
        for name in ("cut", "reconnect"):  # no message may follow for a long time, if the leader is paused
            setattr(cluster.network, name, partial(self.change_links, getattr(cluster.network, name)))

    def change_links(self, change, links):
        change(links)
        self.sent()

    def sent(self, *_):
        nodes, is_open = [f"n{k}" for k in range(1, 6)], self.cluster.network.is_open
        reached = {a: sum(a == b or (is_open(a, b) and is_open(b, a)) for b in nodes) for a in nodes}
        state = frozenset(a for a in nodes if reached[a] < 3), bool(self.down) or min(reached.values()) < 5
        if state != self.states[-1][1:]:
            self.states.append((self.now(), *state))

    def on_event(self, node, event, **fields):
        if event in ("crash", "pause"):
            self.down.add(node)
        elif event in ("start", "resume"):
            self.down.discard(node)
        self.sent()

    def between(self, begin, end):
        times = [time for time, *_ in self.states]
        return self.states[max(0, bisect_right(times, begin) - 1) : bisect_right(times, end)]


class Run:
    """A simulation that goes on after violations, and its result as a real system would allow it."""

    def __init__(self, options, seed, *, indexes):
        self.truth = Truth()
        plan = read_plan({**DEFAULTS, "nodes": 5, "time-limit": 12.0, "nemesis-interval": 3.0, **options, "seed": seed})
        with patch.object(safety, "not_applicable", lambda _: dict.fromkeys(INVARIANTS, "withheld")):
            simulated = simulate(plan, observer=self.truth)
        self.traces, history = traces_of(simulated), decode(b"".join(simulated.history))
        self.operations = {op.invoked: op for op in history.operations}
        self.nemesis = history.nemesis
        polls = [msgspec.json.decode(line) for line in simulated.statuses]
        if not indexes:
            history = replace(
                history, events=[msgspec.structs.replace(each, log_index=None) for each in history.events]
            )
            polls = [poll | {"term": 0} for poll in polls]
        withheld = replace(simulated, traces={}, logs={}, findings=[], states=None)
        withheld.statuses = [*map(msgspec.json.encode, polls)]
        self.model = Evidence.of(history, {}, decode_run({"nodes": [{"name": node} for node in self.traces]}), polls)
        checkers = {"set": [ObjectLinearizability("set"), SetFull()], "counter": [ObjectLinearizability("counter")]}
        self.model = replace(self.model, checkers=checkers)
        verdict = verdict_object(check_simulated(withheld, history), history, ())
        self.verdict = decode_verdict(with_causes(verdict, self.model))

    def led(self, node, begin, end):
        records = self.traces[node]
        ends = [each["mono"] for each in records[1:]] + [float("inf")]
        periods = (
            each["mono"] <= end and until >= begin
            for each, until in zip(records, ends, strict=True)
            if each["role"] == "leader"
        )
        return any(periods)

    def done(self, *names):
        return [op for op in self.operations.values() if op.outcome is EventType.OK and op.f in names]

    def repeated_additions(self):
        """Returns the key and the amount of each addition that was committed more often than it was acknowledged."""
        entries = (each.entry for each in self.truth.cluster.safety.committed if each.entry.kind is EntryKind.COMMAND)
        commands = (msgspec.msgpack.decode(entry.data) for entry in entries)
        committed = Counter((command[4], command[5]) for command in commands if command[0] == ADD)
        return {*committed - Counter((op.key, op.invoke.value) for op in self.done("add"))}

    def is_visibly_stale(self, read):
        """Returns True if the order of the requests alone shows that the read missed an update."""
        on_key = [op for op in self.operations.values() if op.key == read.key]
        before = [op for op in on_key if op.outcome is EventType.OK and op.returned < read.invoked and op.matched]
        if isinstance(read.value, list):
            removed = [op.value for op in on_key if op.f == "remove"]
            return any(op.f == "add" and op.value not in read.value + removed for op in before)
        updates = [op for op in before if op.f != "read"]
        sources = [op.returned for op in updates if (op.value[1] if op.f == "cas" else op.value) == read.value]
        return any(op.invoked > returned for op in updates for returned in ([-1] if read.value is None else sources))

    def may_be_stale(self, read):
        """Also accepts an update that precedes the read and has a higher log index, or an unknown outcome."""
        updates = (op for op in self.operations.values() if op.key == read.key and op.invoked < read.invoked)
        later = any(
            op.f != "read" and (op.outcome is EventType.INFO or (op.log_index or 0) > read.log_index) for op in updates
        )
        return later or self.is_visibly_stale(read)


def is_hypothesis_true(fact, write, run):
    """Every element of a set is added by one write, so the reads show whether that write was applied."""
    if fact == "applied-twice":
        return (write.key, write.invoke.value) in run.repeated_additions()
    if write.key.startswith("counter"):  # such as the loss of a subtraction, which looks like a repeated addition
        return False
    seen = any(read.key == write.key and write.value in read.value for read in run.done("read"))
    if fact == "refused-but-applied":
        return write.outcome is EventType.FAIL and (seen or write.f == "remove")
    return write.outcome is EventType.OK and seen == (write.f == "remove")


def is_true(claim, run):
    begin, end = claim.time, claim.until or claim.time
    operation = run.operations.get(claim.operation)
    if claim.fact in ("operation", "served-by-leader", "last-seen", "returned", "missed", "failure"):
        recorded = (operation.completion.node, operation.invoke.time, operation.completion.time)
        led = claim.fact != "served-by-leader" or run.led(claim.node, begin, end)
        return led and recorded == (claim.node, begin, end)
    if claim.fact == "leader":
        return run.led(claim.node, begin - RESPONSE_NS, end)
    if claim.fact == "cut-off":
        return all(
            claim.node in cut for _, cut, _ in run.truth.between(begin + RESPONSE_NS, max(end, begin + RESPONSE_NS))
        )
    if claim.fact == "fault":
        times = [event.time for event in run.nemesis if (event.fault or event.f) == (claim.fault or FINAL_RESTART)]
        return (begin, end) == (times[0], times[-1]) and any(hit for *_, hit in run.truth.between(begin, end))
    if claim.fact == "no-fault":
        return not any(hit for *_, hit in run.truth.between(begin + RESPONSE_NS, max(end, begin + RESPONSE_NS)))
    served = [op for op in run.done("read", "add") if begin <= op.done_ns <= end and claim.node in (None, op.node)]
    if claim.fact == "stale-reads":
        reads = [op for op in served if op.f == "read"]
        return sum(map(run.is_visibly_stale, reads)) <= claim.count <= sum(map(run.may_be_stale, reads))
    assert claim.fact == "lost-writes"
    last = {op.key: op for op in run.done("read")}
    return claim.count == sum(op.f == "add" and op.value not in last[op.key].value for op in served)


def check_summary(run):
    counts, measured = run.verdict.operations, run.verdict.availability
    outcomes = Counter(op.outcome.value for op in run.operations.values())
    assert outcomes == Counter(ok=counts.ok, fail=counts.fail, info=counts.info)
    for election in run.model.group.elections:
        assert run.led(election.node, election.begin - RESPONSE_NS, election.begin)
        yield "election"
    for failover in measured.failovers:
        assert run.led(failover.leader, failover.began_s * 1e9 - RESPONSE_NS, failover.began_s * 1e9 + MS), failover
        yield "failover"
    for row in measured.workloads:
        begin = row.longest_gap_from_s * 1e9 + MS
        end = begin + row.longest_gap_s * 1e9 - 2 * MS
        own = [op for op in run.operations.values() if op.key.startswith("set") == (row.name == "set")]
        assert not any(op.outcome is EventType.OK and begin < op.done_ns < end for op in own)
        for time in range(int(begin), int(end), 100 * MS):
            assert any(op.invoke.time - 1000 * MS <= time <= op.done_ns for op in own), "clients were sending"
        yield "gap"


def check_losses(run):
    """An element is called lost exactly if no later read of its set has it."""
    for anomaly in run.verdict.anomalies:
        operations = [run.operations[each] for each in anomaly.operations]
        if anomaly.kind == "lost-element" and operations[0].f == "add" and operations[-1].f == "read":
            add, miss = operations[0], operations[-1]
            later = [read for read in run.done("read") if read.key == add.key and read.invoke.time > miss.done_ns]
            returned = any(add.value in read.value for read in later)
            assert anomaly_title(anomaly) == ("Temporarily missing element" if returned else "Lost element")
            yield "returned element" if returned else "lost element"


def checked_facts(scenario, seed, *, indexes, **options):
    run = Run(SCENARIOS[scenario] | options, seed, indexes=indexes)
    facts = Counter([*check_summary(run), *check_losses(run)])
    for cause in run.verdict.causes:
        assert "the analysis failed" not in cause.text
        for claim in cause.claims:
            assert claim.fact in ("", "not-known", "candidates", *HYPOTHESES) or is_true(claim, run), (
                scenario,
                seed,
                indexes,
                claim,
                cause.text,
            )
            facts[claim.fact] += 1
        if alternatives := [claim for claim in cause.claims if claim.fact in HYPOTHESES]:
            assert any(is_hypothesis_true(each.fact, run.operations[each.operation], run) for each in alternatives)
        failed_ns = max((event.until for event in cause.account if event.fact == "failure"), default=float("inf"))
        assert all(each.time <= failed_ns for each in (*cause.brief, *cause.account) if each.fault), cause
        for event in cause.account:
            assert not event.fact or is_true(event, run), (scenario, seed, indexes, event)
            facts.update(["account", event.fact])
    return facts


def test_claims_agree_with_the_simulator():
    facts = checked_facts("stale reads", 1, indexes=False) + checked_facts("early response", 1, indexes=True)
    assert {"operation", "leader", "cut-off", "fault", "no-fault", "stale-reads", "failover", "gap"} <= {*facts}
    assert facts["account"]


@pytest.mark.parametrize(
    ("scenario", "seed", "hypothesis"),
    [("refused write", 2, "refused-but-applied"), ("retries", 8, "applied-twice"), ("no sync", 2, None)],
)
def test_a_hypothesis_names_what_the_deliberate_bug_did(scenario, seed, hypothesis):
    facts = checked_facts(scenario, seed, indexes=False)
    assert {*facts} & {*HYPOTHESES} == {hypothesis} - {None}, "that a lost write was never applied says nothing"
    assert bool(facts["lost element"]) == (hypothesis is None)


@sizes("rate", 20, slow=60)
def test_an_element_that_a_stale_read_misses_is_not_called_lost(rate):
    facts = checked_facts("stale sets", 1, indexes=False, rate=rate)
    assert facts["returned element"]


def test_a_write_between_two_polls_is_not_attributed_to_the_earlier_leader():
    assert checked_facts("small quorum", 9, indexes=True)


def test_no_fault_after_the_first_miss_is_listed_for_a_loss_at_a_failover():
    assert checked_facts("early response", 8, indexes=False)["failure"]


def dense_schedule(guilty, position):
    """Returns 60 brief faults on followers, which do no harm, and the guilty fault as number `position`."""
    faults, now = [], 1.0
    for number in range(1, 62):
        follower = f"follower-{number % 4 + 1}"
        harmless = ("pause", {"nodes": [follower]}) if number % 2 else ("partition", {"groups": [[follower]]})
        (kind, exact), length, rest = (guilty, 2.0, 1.0) if number == position else (harmless, 0.05, 0.05)
        faults.append(span(now, now + length, kind, exact=exact))
        now += length + rest
    return write_script(from_timetable(tuple(faults)))


@pytest.mark.parametrize(
    ("scenario", "guilty", "position"),
    [
        ("refused write", ("partition", {"groups": [["leader"]]}), 31),
        pytest.param("early response", ("partition", {"groups": [["leader"]]}), 12, marks=pytest.mark.slow),
        ("no sync", ("kill", {"nodes": ["n1", "n2", "n3", "n4", "n5"]}), 45),
    ],
)
def test_of_many_faults_the_guilty_one_comes_first_and_no_later_one_is_listed(scenario, guilty, position, tmp_path):
    (path := tmp_path / "schedule.toml").write_text(dense_schedule(guilty, position))
    options = {"schedule": str(path), "nemesis": "none", "nemesis-interval": None}
    run = Run(SCENARIOS[scenario] | options, 1, indexes=False)
    assert sum(fault.effective for fault in run.model.faults) > 50
    cause = run.verdict.cause
    assert next(claim.fault for claim in cause.brief if claim.fault) == f"f{position}", cause.text
    assert max(int(event.fault[1:]) for event in cause.events if event.fault) == position, cause.events


@pytest.mark.parametrize(
    ("scenario", "seed", "options"),
    [
        ("restarts", 2, {"rate": 15}),
        *(pytest.param(name, seed, {}, marks=pytest.mark.slow) for name in SCENARIOS for seed in range(2, 12)),
    ],
)
def test_claims_agree_with_the_simulator_for_many_seeds(scenario, seed, options):
    checked_facts(scenario, seed, indexes=bool(seed % 2), **options)
