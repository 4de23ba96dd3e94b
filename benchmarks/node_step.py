"""Measures the bundled node's CPU time per request, optionally against an earlier commit.

    python -m benchmarks.node_step [--against COMMIT] [--operations 20000] [--pairs 7]

Three nodes run in one process with instant messages and syncs, so only raft/, replica/, storage/ and driver/ are
measured. Requests come in batches of 16: half writes, a quarter linearizable reads and a quarter sequential reads.

With --against, the commit is checked out in a temporary worktree and the two versions alternate. A ratio above 1 means
that the current version is slower. Executed bytecodes are counted too, since that number is deterministic.
"""

from __future__ import annotations

import argparse
import os
import random
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
NAMES = ("n1", "n2", "n3")
BATCH_SIZE = 16


class Nodes:
    def __init__(self) -> None:
        from raftstorm.node_image.driver.config import NodeConfig
        from raftstorm.node_image.driver.effects import Clocks
        from raftstorm.node_image.driver.node import Node

        self._clocks = Clocks
        self._now = 0.0
        self._work: deque[tuple[str, str, Any]] = deque()
        self.responses = 0
        self.nodes = {
            name: Node(NodeConfig(node=name, peers=frozenset(NAMES)), {}, random.Random(name), self.clocks)
            for name in NAMES
        }
        for name, node in self.nodes.items():
            self.apply_effects(name, node.start(self.clocks))
        self.run()
        while not any(node.raft.role == "leader" for node in self.nodes.values()):
            self._now = min(node.deadline() for node in self.nodes.values())
            for name, node in self.nodes.items():
                self.apply_effects(name, node.tick(self.clocks))
            self.run()

    @property
    def clocks(self) -> Any:
        return self._clocks(self._now, self._now)

    def apply_effects(self, name: str, effects: Iterable[Any]) -> None:
        for effect in effects:
            match type(effect).__name__:
                case "Send":
                    self._work.append((effect.peer, name, effect.message))
                case "Sync" | "Replace":
                    self._work.append((name, "", effect.token))
                case "Reply":
                    assert effect.response["ok"], effect.response
                    self.responses += 1

    def run(self) -> None:
        """Delivers messages until the nodes are idle."""
        while self._work:
            name, sender, what = self._work.popleft()
            node = self.nodes[name]
            effects = node.peer_message(sender, what, self.clocks) if sender else node.synced(what, self.clocks)
            self.apply_effects(name, effects)

    def send_batch(self, number: int) -> None:
        """Sends TURN requests to one node and advances time by a millisecond."""
        name = NAMES[number % len(NAMES)]
        node = self.nodes[name]
        for slot in range(BATCH_SIZE):
            node.client_line(1, _request(number, slot), self.clocks, more=True)
        self.apply_effects(name, node.settle(self.clocks))
        self.run()
        self._now += 0.001
        for name, node in self.nodes.items():
            if node.deadline() <= self._now:
                self.apply_effects(name, node.tick(self.clocks))
        self.run()


def _request(number: int, slot: int) -> dict[str, Any]:
    request = {"id": slot, "key": f"k{slot}"}
    match slot % 4:
        case 0 | 2:
            return {**request, "op": "write", "value": number, "session": f"s{slot}", "seq": number + 1}
        case 1:
            return {**request, "op": "read"}
        case _:
            return {**request, "op": "read", "mode": "sequential", "min_index": 0}


def work(operations: int) -> float:
    """Returns the CPU seconds used."""
    nodes = Nodes()
    began = time.process_time()
    for number in range(operations // BATCH_SIZE):
        nodes.send_batch(number)
    took = time.process_time() - began
    assert nodes.responses == operations // BATCH_SIZE * BATCH_SIZE
    return took


def count(operations: int) -> float:
    """Counts the bytecodes executed in the node's code."""
    nodes = Nodes()
    counted = 0

    def trace(frame: Any, event: str, argument: Any) -> Any:
        nonlocal counted
        if "node_image" not in frame.f_code.co_filename:
            return None
        frame.f_trace_opcodes, frame.f_trace_lines = True, False
        counted += event == "opcode"
        return trace

    sys.settrace(trace)
    for number in range(operations // BATCH_SIZE):
        nodes.send_batch(number)
    sys.settrace(None)
    return float(counted)


@contextmanager
def checked_out(commit: str) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="raftstorm-benchmark-") as folder:
        tree = Path(folder) / "tree"
        subprocess.run(["git", "-C", ROOT, "worktree", "add", "--quiet", "--detach", tree, commit], check=True)
        try:
            yield tree
        finally:
            subprocess.run(["git", "-C", ROOT, "worktree", "remove", "--force", tree], check=True)


def measure_tree(tree: Path, operations: int, what: str = "work") -> float:
    """Measures the node of the given source tree in a new process."""
    command = [sys.executable, __file__, "--worker", what, "--operations", str(operations)]
    environment = {**os.environ, "PYTHONPATH": str(tree)}
    done = subprocess.run(command, env=environment, cwd=tree, check=True, capture_output=True, text=True)
    result, node = done.stdout.split()
    assert Path(node).is_relative_to(tree.resolve()), f"{node} is outside {tree}"
    return float(result)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="COMMIT")
    parser.add_argument("--operations", type=int, default=20_000)
    parser.add_argument("--pairs", type=int, default=7)
    parser.add_argument("--worker", choices=["work", "count"], help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.worker:
        from raftstorm import node_image

        done = {"work": work, "count": count}[options.worker](options.operations)
        print(done, Path(str(node_image.__file__)).resolve())
    elif options.against is None:
        took = [measure_tree(ROOT, options.operations) for _ in range(options.pairs)]
        print(f"{1e6 * median(took) / options.operations:.1f} us of CPU an operation")
    else:
        with checked_out(options.against) as tree:
            add_package_alias(tree)
            compare(tree, options.operations, options.pairs)


def add_package_alias(tree: Path) -> None:
    """Adds the raftstorm package to versions that predate it."""
    package = tree / "raftstorm"
    if not package.exists():
        package.mkdir()
        (package / "__init__.py").touch()
        (package / "node_image").symlink_to(tree / "node_image")


def compare(older: Path, operations: int, pairs: int) -> None:
    few = operations // 10
    now, before = measure_tree(ROOT, few, "count"), measure_tree(older, few, "count")
    print(f"{now / few:.0f} bytecodes an operation, before {before / few:.0f}, {now / before:.4f}", flush=True)
    ratios = []
    for _ in range(pairs):
        now, before = measure_tree(ROOT, operations), measure_tree(older, operations)
        ratios.append(now / before)
        print(
            f"{1e6 * now / operations:.1f} us an operation, before {1e6 * before / operations:.1f}, {ratios[-1]:.3f}",
            flush=True,
        )
    print(f"median ratio {median(ratios):.3f}, from {min(ratios):.3f} to {max(ratios):.3f}")


if __name__ == "__main__":
    main()
