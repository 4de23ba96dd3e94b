"""Views read what they can of run.json, and checking refuses damage on which a verdict may depend."""

from __future__ import annotations

import json

import msgspec
import pytest

from raftstorm.harness.checking.missing_files import require_intact
from raftstorm.harness.errors import BadInput
from raftstorm.results.storage.run_info import RunInfo, decode_run
from tests.released.archives import RELEASED

RUN_FILES = sorted(RELEASED.glob("**/run.json"))


def test_no_member_that_a_release_stored_is_dropped() -> None:
    assert RUN_FILES
    for file in RUN_FILES:
        run = json.loads(file.read_bytes())
        assert decode_run(run) == msgspec.convert({**run, "content": run}, RunInfo), file


@pytest.mark.parametrize("member", ["seed", "created", "tested", "images", "shrunk", "added_later"])
def test_a_damaged_description_counts_as_absent(member: str) -> None:
    run = {"name": "one", member: [[]]}
    assert decode_run(run) == RunInfo(content=run, name="one")
    assert require_intact(decode_run(run)).name == "one"


@pytest.mark.parametrize("member", ["phases", "nodes", "connections", "run_seconds", "simulation", "trouble", "exits"])
def test_only_checking_refuses_damaged_evidence(member: str) -> None:
    run = {"name": "one", member: [[]]}
    assert decode_run(run).name == "one"
    with pytest.raises(BadInput, match=rf"^run.json is corrupt: .* at `\$.{member}"):
        require_intact(decode_run(run))


def test_a_damaged_simulation_is_not_taken_for_a_real_run() -> None:
    simulation = decode_run({"simulation": {"findings": 5, "steps": "many", "digest": "abc"}}).simulation
    assert simulation is not None
    assert (simulation.findings, simulation.steps, simulation.digest) == ([], 0, "abc")
