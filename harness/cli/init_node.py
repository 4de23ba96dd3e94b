"""`raftstorm init` without a compose file: a copy of the bundled Raft node, and the tests of that copy."""

from __future__ import annotations

import shutil
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from raftstorm.harness.cli.init_templates import render
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.bundle import SERVER_DOCKERFILE, TOOLS, shipped_source

NODE_DIRECTORY: Final = "node_image"
"""Runs and nights find the copy by this name, at the top of a git repository."""

NEXT_STEPS: Final = """
Commit these files, so that a night can compare commits, and run a first night in the simulator:
  git init && git add . && git commit -m "Add the Raft node and its nightly tests"
  raftstorm nightly night.toml --cell simulated
Then change the node, commit, and run it again. Without --cell, the night also runs the scenarios and Docker.

To test a change in five minutes, make it on a branch, and run:
  raftstorm nightly gate.toml
To do that for each pull request on GitHub, copy the recipe:
  mkdir -p .github/workflows && cp {gate_recipe} .github/workflows/gate.yml"""


def project_files() -> dict[str, str]:
    """Returns the texts of the files beside the copy, by file name."""
    return {
        "night.toml": render("node_night.toml"),
        "gate.toml": render("node_gate.toml"),
        ".gitignore": "results/\n__pycache__/\n",
    }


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
