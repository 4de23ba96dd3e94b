"""Times `raftstorm run --scenario all` beside another version of raftstorm, and counts the scenarios that each reached.

    python -m benchmarks.scenario_list OTHER [SETUP ...] [--rounds 1] [--scenario all] [--same] [--jobs N] [--busy 0]

OTHER is a commit, or a checkout. A SETUP is `bundled`, `textbook` (raft_invariants/textbook.py of this checkout),
`etcd`, or a folder with a raftstorm.toml. The first three are the default, and run on three nodes in containers. Each
round runs both versions in turn with one seed, after a short run has built their images. `--jobs` is for this version.
`--busy` adds busy loops. With `--same`, this version plays only the scenarios that the other has.
The table also has the median time of a change of partition, the machine's CPU time, and the share of it that was not
the servers'. For that, `--server NAME` names the program of a folder's servers.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory, mkdtemp
from typing import NamedTuple

from tabulate import tabulate

from benchmarks.cpu_share import CpuShare
from raftstorm.harness.scenarios.catalog import SCENARIOS

ROOT = Path(__file__).resolve().parents[1]
COLUMNS = (
    "set-up",
    "version",
    "seconds",
    "ratio",
    "change, ms",
    "CPU, s",
    "not servers",
    "reached",
    "runs",
    "verdict",
    "no longer reached",
)
CONTAINERS = ["--cluster", "docker", "--nodes", "3"]
BUILT_IN = {
    "bundled": CONTAINERS,
    "textbook": ["--system", f"{ROOT}/benchmarks/raft_invariants/system.py:TEXTBOOK", *CONTAINERS],
    "etcd": ["--system", "etcd", *CONTAINERS],
}
SERVERS = {"bundled": "node_image.runtime", "textbook": "textbook.py", "etcd": "etcd"}


class Measurement(NamedTuple):
    seconds: float
    verdict: str
    runs: int
    outcomes: dict[str, str]
    changes_ms: list[float]
    cpu: CpuShare

    @property
    def reached(self) -> set[str]:
        return {name for name, outcome in self.outcomes.items() if outcome in ("passed", "violated")}


def measure(checkout: Path, setup: str, results: Path, arguments: list[str], server: str = "") -> Measurement:
    command = [sys.executable, "-P", "-m", "raftstorm", "run", *BUILT_IN.get(setup, ["raftstorm.toml"]), *arguments]
    command += ["--runs=1", f"--results={results}", "--json"]  # with --runs, no reproducer is measured
    folder, environment = results if setup in BUILT_IN else setup, os.environ | {"PYTHONPATH": str(checkout)}
    environment |= {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": f"{results}/.bytecode"}  # as if installed
    began_s = time.monotonic()
    with CpuShare(server) as cpu:
        result = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    seconds = time.monotonic() - began_s
    if result.returncode not in (0, 1, 2):
        sys.exit(f"{checkout} could not run {setup}:\n{result.stderr}")
    verdict = json.loads(result.stdout)
    outcomes = {play["name"]: play["outcome"] for play in verdict.get("scenarios", ())}
    runs = [Path(each["run"]) for each in verdict.get("runs", [verdict])]
    changes = [ms for run in runs for ms in changes_ms(run)]
    return Measurement(seconds, verdict["verdict"], len(runs), outcomes, changes, cpu)


def changes_ms(run: Path) -> Iterator[float]:
    """Yields how long it took to replace one partition by another, until both steps were verified."""
    events = map(json.loads, (run / "history.jsonl").read_text().splitlines())
    steps = [event for event in events if event["f"] == "partition"]
    last = {(each["fault"], each["value"]["action"]): each["time"] for each in steps}
    for old, new in pairwise(each for each in steps if (each["type"], each["value"]["action"]) == ("invoke", "begin")):
        if (healed := last.get((old["fault"], "end"), 0)) > new["time"]:
            yield (max(healed, last[new["fault"], "begin"]) - new["time"]) / 1e6


@contextmanager
def checked_out(other: str) -> Iterator[Path]:
    if Path(other).is_dir():
        yield Path(other).resolve()
        return
    with TemporaryDirectory(prefix="raftstorm-benchmark-") as folder:
        archive = subprocess.run(["git", "archive", other], cwd=ROOT, capture_output=True, check=True).stdout
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        yield Path(folder)


def compare(setup: str, other: Path, results: Path, given: argparse.Namespace) -> Iterator[list]:
    versions = {given.other: (other, []), "this": (ROOT, [f"--jobs={given.jobs}"] if given.jobs else [])}
    measured: dict[str, list[Measurement]] = {name: [] for name in versions}
    for checkout, _ in versions.values():
        measure(checkout, setup, results, ["--nemesis=none", "--time-limit=1"])
    for seed in range(100, 100 * given.rounds + 1, 100):  # further clusters take the following seeds
        scenarios = given.scenario
        for name, (checkout, jobs) in versions.items():
            arguments = [f"--scenario={scenarios}", f"--seed={seed}", *jobs]
            each = measure(checkout, setup, results, arguments, SERVERS.get(setup, given.server))
            if given.same:
                scenarios = ",".join(scenario for scenario in SCENARIOS if scenario in each.outcomes)
            measured[name].append(each)
            print(setup, name, f"{each.seconds:.0f} s", each.verdict, f"{len(each.reached)} reached", flush=True)
    before = measured[given.other]
    for name, own in measured.items():
        pairs = [*zip(own, before, strict=True)]
        yield [
            setup,
            name,
            round(median(each.seconds for each in own)),
            round(median(each.seconds / old.seconds for each, old in pairs), 2),
            round(median([ms for each in own for ms in each.changes_ms] or [0])),
            round(median(each.cpu.total_s for each in own)),
            f"{median(1 - each.cpu.servers_s / each.cpu.total_s for each in own):.0%}",
            ", ".join(f"{len(each.reached)} of {len(each.outcomes)}" for each in own),
            ", ".join(str(each.runs) for each in own),
            ", ".join(each.verdict for each in own),
            ", ".join(sorted({name for each, old in pairs for name in old.reached - each.reached})),
        ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("other")
    parser.add_argument("setups", nargs="*", default=[*BUILT_IN])
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--scenario", default="all")
    parser.add_argument("--same", action="store_true")
    parser.add_argument("--jobs", type=int)
    parser.add_argument("--server", default="")
    parser.add_argument("--busy", type=int, default=0)
    given = parser.parse_intermixed_args()
    results = Path(mkdtemp(prefix="raftstorm-scenario-list-"))
    print(f"The runs stay in {results}. The load average is {os.getloadavg()[0]:.1f}.", flush=True)
    with ExitStack() as stack:
        other = stack.enter_context(checked_out(given.other))
        for _ in range(given.busy):
            stack.callback(stack.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"])).kill)
        for setup in given.setups:
            print(tabulate(compare(setup, other, results, given), COLUMNS), flush=True)


if __name__ == "__main__":
    main()
