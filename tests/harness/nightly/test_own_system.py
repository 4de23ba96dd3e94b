"""Single nights of a team's own server. test_five_nights.py follows one from a regression to its fix."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.command import command
from tests.end_to_end.processes import run
from tests.harness.backends.compose.conftest import compose_installed  # noqa: F401 (a fixture)
from tests.harness.nightly.repository import LATEST
from tests.harness.nightly.small_server import create_compose, create_local

pytestmark = pytest.mark.usefixtures("in_tmp_path")


def only_failure():
    [failure] = json.loads((LATEST / "night.json").read_text())["found"]
    return failure


def test_a_failed_build_command_is_a_failure_with_its_log() -> None:
    create_local(build="seq 100; echo no such target >&2; exit 2", runs=3)
    assert command("nightly", "night.toml") == 1
    failure = only_failure()
    assert (failure["failure"]["kind"], failure["of"]) == ("build-fails", 1)
    assert failure["text"].endswith("100 / no such target / exit code 2")
    assert (LATEST / failure["artifact"] / "nodes/build/build.log").read_text().startswith("1\n2\n")


@pytest.mark.docker
@pytest.mark.usefixtures("compose_installed")
def test_a_failed_compose_build_is_a_failure_with_its_log(node_image: str) -> None:
    commit = create_compose(node_image)
    Path("Dockerfile").write_text(f"FROM {node_image}\nCOPY missing.py /\n")
    assert run(Path(), "nightly", "night.toml")[0] == 1
    failure = only_failure()
    assert (failure["failure"]["kind"], failure["of"]) == ("build-fails", 1)
    assert (failure["tested"]["commit"], failure["tested"]["clean"]) == (commit, False)
    assert "missing.py" in (LATEST / failure["artifact"] / "nodes/db/build.log").read_text()
