"""Compares the speed of `raftstorm explore` runs with that of an earlier commit.

    python -m benchmarks.swarm_speed COMMIT [--seeds 40]

COMMIT must be release 07b4c14 or later. Speed is virtual seconds per CPU second, checking included. The commit is
checked out in a temporary worktree, and the two versions alternate. A seed may give different runs in each, so only
totals are compared. A ratio above 1 means that the current version is faster; below 0.9 it exits with 1.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from benchmarks.node_step import ROOT, checked_out

TARGET: Final = 0.9


class Version:
    """One version's totals: virtual seconds, and CPU seconds for simulating and checking."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self.virtual_s = self.simulating_s = self.checking_s = 0.0

    def measure(self, seed: int) -> tuple[float, ...]:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(seed, file=self._process.stdin, flush=True)
        return tuple(map(float, self._process.stdout.readline().split()))

    def run(self, seed: int) -> None:
        virtual_s, simulating_s, checking_s = self.measure(seed)
        self.virtual_s += virtual_s
        self.simulating_s += simulating_s
        self.checking_s += checking_s

    @property
    def speed(self) -> float:
        return self.virtual_s / (self.simulating_s + self.checking_s)

    @property
    def simulator_speed(self) -> float:
        return self.virtual_s / self.simulating_s


def write_metadata(tree: Path) -> None:
    """Writes package metadata into the tree, so that its workloads and faults take precedence over installed ones."""
    project = tomllib.loads((tree / "pyproject.toml").read_text("utf-8"))["project"]
    folder = tree / f"{project['name']}-{project['version']}.dist-info"
    folder.mkdir()
    (folder / "METADATA").write_text(f"Name: {project['name']}\nVersion: {project['version']}\n", "utf-8")
    groups = (
        "\n".join([f"[{group}]", *(f"{name} = {target}" for name, target in points.items())])
        for group, points in project["entry-points"].items()
    )
    (folder / "entry_points.txt").write_text("\n".join(groups), "utf-8")


def _worker(tree: Path) -> Path:
    """Each version runs its own worker, because the simulator's Python interface changes between versions."""
    current = tree / "benchmarks/swarm_worker.py"
    return current if current.exists() else tree / "benchmarks/simulating.py"


@contextmanager
def version(tree: Path) -> Iterator[Version]:
    with subprocess.Popen(
        [sys.executable, _worker(tree)],
        env={**os.environ, "PYTHONPATH": str(tree)},
        cwd=tree,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None
        simulator = Path(process.stdout.readline().strip())
        assert simulator.resolve().is_relative_to(tree.resolve()), f"{simulator} is outside {tree}"
        yield Version(process)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("against", metavar="COMMIT")
    parser.add_argument("--seeds", type=int, default=40)
    options = parser.parse_args()
    with ExitStack() as stack:
        tree = stack.enter_context(checked_out(options.against))
        write_metadata(tree)
        older = stack.enter_context(version(tree))
        newer = stack.enter_context(version(ROOT))
        for one in (older, newer):
            one.measure(0)  # warm-up
        for seed in range(1, options.seeds + 1):
            for one in (older, newer) if seed % 2 else (newer, older):
                one.run(seed)
            print(f"seed {seed}: {newer.speed / older.speed:.3f}", file=sys.stderr, flush=True)
    ratio = newer.speed / older.speed
    alone = newer.simulator_speed, older.simulator_speed
    print(f"{newer.speed:.1f} virtual seconds a second, before {older.speed:.1f}: {ratio:.3f}")
    print(f"without checkers {alone[0]:.1f}, before {alone[1]:.1f}: {alone[0] / alone[1]:.3f}")
    return 0 if ratio >= TARGET else 1


if __name__ == "__main__":
    sys.exit(main())
