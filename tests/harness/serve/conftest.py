"""Sample runs and a server for them, which always listens on 127.0.0.1."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.serve.serving import Served, served
from tests.results.fake_runs import make
from tests.results.test_index import STALE, TWICE, VOTE, write

STALE_RUN = "stale"
"""The only sample run that has a history."""


@pytest.fixture(scope="module")
def runs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("results") / "runs"
    make(root / STALE_RUN, operations=300, seconds=20, stale=True)
    write(root, "quiet", 1, [])
    write(root, "rival", 2, [VOTE, STALE])
    write(root, "twice", 3, [TWICE], system="etcd", workload=["lock"])
    return root


@pytest.fixture(scope="module")
def server(runs: Path) -> Iterator[Served]:
    with served(runs) as it:
        yield it
