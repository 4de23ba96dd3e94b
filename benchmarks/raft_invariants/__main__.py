"""Searches the bundled node, seen as a user's Raft server, for its bugs in elections, replication and persistence.

    python -m benchmarks.raft_invariants WORK [BUG ...] [--textbook] [--without | --scenarios] [--minutes 3] [--seed 1]

Each bug gets one uninformed search on local processes, whose output stays in WORK. The name `none` is the correct node.
`--without` does not state that the system is Raft. `--textbook` searches textbook.py instead, which has mistakes of
its own, and no checksums against disk faults. `--scenarios` only plays the scenarios.
Power and disk faults need root and /dev/fuse.
"""

import argparse
import json
import subprocess
import sys
import time
from pathlib import Path

from tabulate import tabulate

from benchmarks.raft_invariants.textbook import MISTAKES
from raftstorm.node_image.bugs import BUGS

GROUPS = ("votes", "log", "commit")


def search(bug: str, given: argparse.Namespace) -> list:
    folder = given.work.resolve() / f"{bug}{'-without' if given.without else ''}-{given.seed}"
    folder.mkdir(parents=True)
    verb = ["run", "--scenario", "all"] if given.scenarios else ["explore", "--jobs", "1", "--minutes", given.minutes]
    command = [sys.executable, "-m", "raftstorm", *verb, "--system", str(Path(__file__).with_name("system.py"))]
    if given.textbook:
        command[-1] += ":TEXTBOOK"
        command += [] if given.scenarios else ["--nemesis", "partition,kill,pause,packets"]
    command += ["--cluster", "local", "--nodes", "3", "--json", "--seed", given.seed]
    command += ["--param", f"implements_raft={not given.without}".lower()]
    command += [] if bug == "none" else ["--bug", bug]
    began_s = time.monotonic()
    with (folder / "search.log").open("w") as log:
        output = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, stderr=log, check=False).stdout
    (folder / "search.json").write_bytes(output)
    verdicts = [json.loads(path.read_text()) for path in folder.rglob("verdict.json")]
    titles = dict.fromkeys(failure["title"] for verdict in verdicts for failure in verdict.get("failures", ()))
    seconds, verdict = time.monotonic() - began_s, json.loads(output or "{}").get("verdict", "not possible")
    return [bug, verdict, round(seconds), "; ".join(titles)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("work", type=Path)
    parser.add_argument("bugs", nargs="*")
    parser.add_argument("--textbook", action="store_true")
    parser.add_argument("--without", action="store_true")
    parser.add_argument("--scenarios", action="store_true")
    parser.add_argument("--minutes", default="3")
    parser.add_argument("--seed", default="1")
    given = parser.parse_intermixed_args()
    rows = []
    known = MISTAKES if given.textbook else [name for name, each in BUGS.items() if each.group in GROUPS]
    for bug in given.bugs or known:
        rows.append(search(bug, given))
        print(*rows[-1], sep="\t", file=sys.stderr, flush=True)
    print(tabulate(rows, ["bug", "verdict", "seconds", "failures"]))


if __name__ == "__main__":
    main()
