"""A result of the Python API is true only if it is valid, so that a bare `assert` cannot pass by mistake."""

import pytest

import raftstorm
from raftstorm.results.storage.store import create
from raftstorm.testing import Cluster

VERDICTS = [("valid", True), ("invalid", False), ("unknown", False)]


@pytest.mark.parametrize(("verdict", "is_true"), [*VERDICTS, (None, False)])
def test_a_stored_run(tmp_path, verdict, is_true):
    folder = create(tmp_path, "run")
    folder.save_run({"name": "run"})
    if verdict:
        folder.save_verdict({"verdict": verdict})
    result = raftstorm.read_run("run", tmp_path)
    assert bool(result) == is_true
    assert repr(result) == f"<{verdict or 'unchecked'} run {folder.path}>"


@pytest.mark.parametrize(("verdict", "is_true"), VERDICTS)
def test_the_end_of_the_fixture(verdict, is_true):
    cluster = Cluster.__new__(Cluster)
    cluster._verdict = {"verdict": verdict}
    assert bool(cluster.stop()) == is_true
    assert cluster.stop() == {"verdict": verdict}


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("options", "verdict"),
    [({}, "valid"), ({"bug": "forget-vote"}, "invalid"), ({"time_limit": 1, "rate": 1}, "unknown")],
)
def test_a_run(tmp_path, options, verdict):
    usual = {"cluster": "sim", "nodes": 3, "seed": 1, "workload": "register", "nemesis": "none", "time_limit": 2}
    result = raftstorm.run(**usual | options, results=str(tmp_path))
    assert (result.verdict()["verdict"], bool(result)) == (verdict, verdict == "valid")
