"""`--simulator-version 1` repeats the swarm runs of release 07b4c14, from which the digests were recorded."""

import hashlib
import json

import pytest

import raftstorm

OPTIONS = {"cluster": "sim", "nodes": 3, "time_limit": 6, "rate": 20, "workload": "register,leases,set"}
DIGESTS = {
    1: "26b1e0b8d07f",
    2: "69784c9be61f",
    3: "d15453a3f059",
    6: "5a8e70e65fe9",
    7: "7bb3f31822be",
    12: "14eef554756e",
    17: "22c17d7c8361",
    18: "3cca721bcba9",
    25: "01c2f5a22214",
}
"""One seed for each theme, and two without a theme."""


def digest(run):
    events = map(json.loads, (run.path / "history.jsonl").read_bytes().splitlines())
    fields = [[event.get(name) for name in ("time", "process", "type", "f", "key")] for event in events]
    return hashlib.sha256(json.dumps(fields).encode()).hexdigest()[:12]


@pytest.mark.heavy
@pytest.mark.parametrize("seed", DIGESTS)
def test_the_history_is_unchanged(seed, tmp_path):
    assert digest(raftstorm.run(**OPTIONS, seed=seed, simulator_version=1, results=str(tmp_path))) == DIGESTS[seed]
