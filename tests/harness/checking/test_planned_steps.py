"""Runs of real systems that an earlier release passed, although they left out a step or lost a node."""

import shutil

import pytest

from raftstorm.harness.checking.stored_run import check_run
from raftstorm.results.storage.store import RunFolder
from tests.paths import ROOT

RUNS = ROOT.parent / "shared" / "inputs" / "runs"


@pytest.mark.skipif(not RUNS.is_dir(), reason="the recorded runs are not part of the repository")
@pytest.mark.parametrize(
    ("name", "kind", "text"),
    [
        ("restart-skipped", "skipped-steps", "Not done: restarting all nodes"),
        ("never-recovers", "unrecovered-node", "garage1 served nothing in the 3 s after 91.8 s"),
    ],
)
def test_the_run_is_not_a_pass(tmp_path, name, kind, text):
    path = shutil.copytree(RUNS / name, tmp_path / name, copy_function=shutil.copyfile)
    path.chmod(0o755)
    verdict = check_run(RunFolder(path))
    [gap] = [gap for gap in verdict["gaps"] if not gap["harmless"]]
    assert (verdict["verdict"], gap["kind"]) == ("unknown", kind)
    assert gap["text"].startswith(text)
    assert ("Clients reached every node." in verdict["tested"]) == (kind != "unrecovered-node")
