"""RabbitMQ in containers, as a user runs it."""

from __future__ import annotations

import json
from pathlib import Path
from uuid import uuid4

import pytest

from tests.end_to_end.processes import run

pytest.importorskip("pamqp")

pytestmark = [pytest.mark.docker, pytest.mark.slow, pytest.mark.usefixtures("node_image")]


def test_three_nodes_form_a_cluster_and_lose_nothing(tmp_path: Path) -> None:
    options = ["--nodes", "3", "--nemesis", "none", "--time-limit", "10", "--rate", "50", "--seed", "1", "--json"]
    code, out, err = run(tmp_path, "run", "--system", "rabbitmq", "--name", f"test-{uuid4().hex[:8]}", *options)
    verdict = json.loads(out.splitlines()[-1])
    assert (code, verdict["verdict"]) == (0, "valid"), err
