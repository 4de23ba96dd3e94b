"""`raftstorm init` without a compose file: a copy of the bundled Raft node, and the tests of that copy."""

from __future__ import annotations

import shutil
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.bundle import SERVER_DOCKERFILE, TOOLS, shipped_source

NODE_DIRECTORY: Final = "node_image"
"""Runs and nights find the copy by this name, at the top of a git repository."""

NIGHT: Final = """\
# The tests of `raftstorm nightly night.toml`. They test node_image/, and find the commit that has broken it.
budget = "1h"

# The canary tests the tests. It runs raftstorm's own node with one of the deliberate bugs that `raftstorm bugs` lists.
# If no run finds that bug, the night is inconclusive, because it could have missed yours too.
[canary]
bug = "ack-before-sync"

# A search in the simulator: each run chooses its own faults, workloads and settings.
[[cell]]
name = "simulated"
cluster = "sim"
runs = 100

# The Raft scenarios, each of which steers the cluster into one dangerous situation.
[[cell]]
name = "scenarios"
cluster = "docker"  # without Docker, write "local" here and below
scenario = "all"
runs = 1

# Random faults in containers. Each inner list makes one cell, such as docker/partition+clock.
[[cell]]
name = "docker"
cluster = "docker"
nemesis = [["partition", "clock"], ["kill", "pause", "power"]]
runs = 4
"""
GATE: Final = """\
# The test of a pull request: `raftstorm nightly gate.toml`. Its runs aim at what the branch has changed in node_image/.
# It does not pass if a changed function never ran. For code that the simulator does not run, it adds real nodes.
budget = "5m"

[canary]
bug = "ack-before-sync"

[[cell]]
name = "simulated"
cluster = "sim"
workload = "all"  # to test an operation of your own, add its file, as in "all,mcas.py:Mcas"
runs = 120
"""
FILES: Final = {"night.toml": NIGHT, "gate.toml": GATE, ".gitignore": "results/\n__pycache__/\n"}
NEXT_STEPS: Final = """
Commit these files, so that a night can compare commits, and run a first night in the simulator:
  git init && git add . && git commit -m "Add the Raft node and its nightly tests"
  raftstorm nightly night.toml --cell simulated
Then change the node, commit, and run it again. Without --cell, the night also runs the scenarios and Docker.

To test a change in five minutes, make it on a branch, and run:
  raftstorm nightly gate.toml
To do that for each pull request on GitHub, copy the recipe:
  mkdir -p .github/workflows && cp {gate_recipe} .github/workflows/gate.yml"""


def copy_node() -> None:
    """Copies the installed server into the working directory, completely or not at all. Raises BadInput."""
    try:
        with TemporaryDirectory(dir=".") as staging:
            copy = Path(staging, NODE_DIRECTORY)
            shutil.copytree(shipped_source(), copy, ignore=shutil.ignore_patterns("__pycache__", *TOOLS))
            (copy / SERVER_DOCKERFILE).rename(copy / "Dockerfile")
            copy.rename(NODE_DIRECTORY)
    except OSError as error:
        raise BadInput(f"{NODE_DIRECTORY}/ cannot be written: {error.strerror or 'a file was not copied'}.") from error
