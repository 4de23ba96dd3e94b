"""Generates the directory of a valid run of any length, as five bundled nodes in Docker would leave it.

It has the default workloads and rate, statuses, traces, logs and exits. Every eight seconds the leader is killed, one
follower is paused, another is cut off, and a clock is skewed. Requests to those nodes fail.
"""

from __future__ import annotations

from collections import Counter
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from typing import Any

import msgspec

from raftstorm.harness.options.experiment import Experiment
from raftstorm.results.storage.store import RunFolder

NS = 10**9
TICKS_PER_S = 20
CYCLE = 8 * TICKS_PER_S
NODES = ["n1", "n2", "n3", "n4", "n5"]
CLIENTS = 20
WALL_BASE_NS = 1_700_000_000 * NS
MODES = {"r": "linearizable", "f": "sequential"}
FAULTS = {  # the effect, the target's distance from the leader, and the first and last tick within a cycle
    "kill": ("stops-process", 0, 30, 80),
    "pause": ("pauses-process", 1, 60, 100),
    "clock": ("skews-clock", 3, 70, 130),
    "partition": ("cuts-links", 2, 110, 150),
}
ELECTION_TICK = 45


def generate(path: Path, seconds: int, *, rate: int = 200, stale_after_s: float = float("inf")) -> RunFolder:
    """A node that is cut off serves one stale read at its first opportunity after `stale_after_s`."""
    with ExitStack() as stack:
        _Run(path, stack, rate, stale_after_s).write(seconds)
    return RunFolder(path)


class _Run:
    def __init__(self, path: Path, stack: ExitStack, rate: int, stale_after_s: float) -> None:
        self.path, self.rate, self.stale_after_s, self.rng = path, rate, stale_after_s, Random(1)
        names = ["history.jsonl", "status.jsonl"]
        for node in NODES:
            (path / "nodes" / node).mkdir(parents=True)
            names += [f"nodes/{node}/trace.jsonl", f"nodes/{node}/node.log"]
        self.files = {name: stack.enter_context((path / name).open("wb")) for name in names}
        self.now = self.events = self.faults = self.issued = 0
        self.term = self.commit = self.last_term = 1
        self.leader: str | None = NODES[0]
        self.processes = list(range(CLIENTS))
        self.values: dict[str, int | None] = {}
        self.isolated_values = self.values
        self.numbers, self.starts, self.started_ns, self.reads = Counter(), Counter(), Counter(), Counter()
        self.states: dict[str, dict[str, Any]] = {}
        self.active: dict[str, tuple[str, str]] = {}
        self.exits: list[dict[str, Any]] = []

    def write(self, seconds: int) -> None:
        for tick in range(-(-seconds * TICKS_PER_S // CYCLE) * CYCLE):
            self.now = tick * NS // TICKS_PER_S
            self._act(tick % CYCLE)
            self._operate([self._draw(each) for each in self.rng.sample(range(CLIENTS), self.rate // TICKS_PER_S)])
            for node in NODES:
                self._report(node, tick)
        healed_ns = self.now
        for outcome in ("invoke", "ok"):
            self._event(process="nemesis", type=outcome, f="heal", value={"action": "heal"})
        for number, key in enumerate([*self.values]):
            self._operate([(number % 10 + 10 * (key[0] == "f"), "read", key)])
        experiment = Experiment(cluster="docker", nemesis=tuple(FAULTS), time_limit=seconds, rate=self.rate, seed=1)
        phases = [("main", 0, healed_ns), ("final reads", healed_ns, self.now)]
        RunFolder(self.path).save_run(
            {
                "options": experiment.stored_options(),
                "backend": {"name": "docker", "simulated": False, "shares_clock": True},
                "nodes": [{"name": node} for node in NODES],
                "phases": [{"name": name, "begin": begin, "end": end} for name, begin, end in phases],
                "recovery": {"limit_s": 20},
                "exits": self.exits,
                "mono_base_ns": 0,
                "wall_base_ns": WALL_BASE_NS,
                "run_seconds": self.now / NS,
            }
        )

    def _line(self, file: str, record: dict[str, Any]) -> None:
        self.files[file].write(msgspec.json.encode(record) + b"\n")

    def _event(self, **fields: Any) -> None:
        self.now += 100_000 + int(self.rng.random() * 900_000)
        self._line("history.jsonl", {"index": self.events, "time": self.now, **fields})
        self.events += 1

    def _log(self, node: str, text: str) -> str:
        stamp = datetime.fromtimestamp((WALL_BASE_NS + self.now) / NS, UTC).isoformat(" ", "milliseconds")[:23]
        line = f"{stamp} {node} INFO    raft: {text}"
        self.files[f"nodes/{node}/node.log"].write(f"{line}\n".encode())
        return line

    def _is_hit(self, node: str, *kinds: str) -> bool:
        return any(target == node and kind in kinds for kind, (_, target) in self.active.items())

    def _act(self, tick: int) -> None:
        if tick == ELECTION_TICK:
            self.leader, self.term = NODES[self.term % 5], self.term + 1
        for kind, (_, distance, begin, end) in FAULTS.items():
            if tick == begin:
                self.faults += 1
                self.active[kind] = f"f{self.faults}", NODES[(self.term - 1 + distance) % 5]
                self._fault(kind, "begin", *self.active[kind])
            elif tick == end:
                self._fault(kind, "end", *self.active.pop(kind))

    def _fault(self, kind: str, action: str, fault: str, node: str) -> None:
        value = {"action": action, "kind": kind, "variant": "one", "targets": [node]}
        if kind == "partition":
            self.isolated_values = dict(self.values)
            value["cut"] = [f"{a}->{b}" for a in NODES for b in NODES if a != b and node in (a, b)]
        elif kind == "clock":
            value["offset_s"] = 0.01
        fields = {"process": "nemesis", "f": kind, "value": value, "fault": fault, "effects": [FAULTS[kind][0]]}
        self._event(type="invoke", **fields)
        if (kind, action) == ("kill", "begin"):
            times = {"started": self.started_ns[node], "earliest": self.now, "time": self.now + 1}
            self.exits.append({"node": node, "code": 137, "log": [self._log(node, "sent heartbeats")], **times})
            self.leader = None
        elif kind == "kill":
            self.starts[node], self.started_ns[node] = self.starts[node] + 1, self.now
        self._event(type="ok", evidence={node: {"pid": self.starts[node]}}, **fields)

    def _draw(self, client: int) -> tuple[int, str, str]:
        self.issued += 1
        key = f"{'rf'[client // 10]}{self.issued // (15 * self.rate) * 5 + self.rng.randrange(5)}"
        return client, self.rng.choice(("read", "read", "write", "cas" if key[0] == "r" else "write")), key

    def _operate(self, batch: list[tuple[int, str, str]]) -> None:
        """Runs operations concurrently."""
        requests = []
        for client, f, key in batch:
            self.numbers[key] += 1
            old, new = self.values.setdefault(key, None), self.numbers[key]
            argument = {"read": None, "write": new, "cas": [old, new]}[f]
            request = {"process": self.processes[client], "f": f, "key": key, "value": argument}
            requests.append((request | ({"read": MODES[key[0]]} if f == "read" else {}), old))
            self._event(type="invoke", **requests[-1][0])
        for request, old in requests:
            node = NODES[request["process"] % 5]
            self._event(**request | self._respond(node, old, **request), node=node, session=f"c-{request['process']}")

    def _respond(self, node: str, old: int | None, process: int, f: str, key: str, value: Any, read: str = "") -> dict:
        if self.now > self.stale_after_s * NS and read == "linearizable" and self._is_hit(node, "partition"):
            known = self.states[node]
            if old != self.isolated_values.get(key):
                self.stale_after_s = float("inf")
                return {"type": "ok", "value": self.isolated_values.get(key), "log_index": known["applied"]}
        if self.leader is None or self._is_hit(node, "kill", "pause", "partition"):
            if read or self.rng.random() > 0.05:
                return {"type": "fail", "error": "no-leader"}
            self.processes[process % CLIENTS] += CLIENTS
            return {"type": "info", "error": "timeout"}
        if read:
            self.reads[node] += 1
            return {"type": "ok", "value": self.values[key], "log_index": self.commit}
        self.commit, self.last_term = self.commit + 1, self.term
        if f == "cas" and value[0] != self.values[key]:
            return {"type": "ok", "actual": self.values[key], "log_index": self.commit}
        self.values[key] = value[1] if f == "cas" else value
        return {"type": "ok", "log_index": self.commit}

    def _report(self, node: str, tick: int) -> None:
        """Writes the node's trace, status and log."""
        is_polled = tick % (TICKS_PER_S // 2) == 0
        if self._is_hit(node, "kill", "pause"):
            if is_polled:
                self._line("status.jsonl", {"time": self.now, "node": node, "error": "no answer"})
            return
        before = self.states.get(node, {})
        if not self._is_hit(node, "partition"):
            self.states[node] = {
                "term": self.term,
                "role": "leader" if node == self.leader else "follower",
                "leader": self.leader,
                "vote": NODES[(self.term - 1) % 5],
                **dict.fromkeys(("commit", "applied", "last_index", "durable_index"), self.commit),
                "last_term": self.last_term,
                "first_index": self.commit // 1000 * 1000 + 1,
                "hash": f"{self.commit:032x}",
                "snapshot": {"index": self.commit // 1000 * 1000, "digest": f"{self.commit // 1000:032x}"},
                "voters": NODES,
                "learners": [],
                "outgoing": [],
                "pid": self.starts[node],
            }
        state, clocks = self.states[node], {"mono": self.now, "wall": WALL_BASE_NS + self.now}
        if state != before or tick % 5 == 0:
            event = "apply" if before.get("pid") == state["pid"] else "start"
            record = {**clocks, "node": node, "event": event, **state, "reads": {"leader": self.reads[node]}}
            self._line(f"nodes/{node}/trace.jsonl", record)
        if is_polled:
            polled = {name: state[name] for name in ("term", "role", "leader", "commit", "applied")}
            self._line("status.jsonl", {"time": self.now, "node": node, **polled, "offset_ns": 0, "mono": self.now})
            self._log(node, f"applied entry {state['applied']} in term {state['term']}")
