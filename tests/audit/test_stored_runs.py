"""Today's statements about stored runs pass the audit, and some of release 0.7's do not."""

import shutil

import msgspec
import pytest

from raftstorm.harness.checking.stored_run import check_run
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.summary import summary
from tests.audit.auditor import audit
from tests.paths import ROOT
from tests.released.archives import RELEASED

pytestmark = pytest.mark.heavy

SHARED = ROOT.parent / "shared" / "inputs" / "runs"
SUMMARIES = {}
needs_shared = pytest.mark.skipif(not SHARED.is_dir(), reason="the recorded runs are not part of the repository")


def runs_in(directory, pattern):
    """Every fifth run is audited by default, and the others are slow."""
    found = sorted(path.parent for path in directory.glob(pattern) if path.with_name("run.json").exists())
    return [
        pytest.param(path, id=str(path.relative_to(directory)), marks=[pytest.mark.slow] if number % 5 else [])
        for number, path in enumerate(found)
    ]


def checked_again(source, tmp_path):
    copy = shutil.copytree(source, tmp_path / "run", copy_function=shutil.copyfile)
    copy.chmod(0o700)
    return copy, msgspec.json.decode(msgspec.json.encode(check_run(RunFolder(copy))))


STORED = [
    *runs_in(ROOT / "tests", "**/history.jsonl"),
    *runs_in(RELEASED, "**/history.jsonl"),
    *runs_in(SHARED, "*/history.jsonl"),
]


@pytest.mark.parametrize("source", STORED)
def test_no_statement_is_contradicted(source, tmp_path):
    assert audit(*checked_again(source, tmp_path)) == []


@needs_shared
@pytest.mark.parametrize(
    ("name", "problem"),
    [
        ("openraft-power-dated-early", "kv1 served a request that was sent at 4.77 s"),
        ("openraft-unconfirmed-pause", "the fault was never confirmed"),
        ("openraft-unconfirmed-pause", "it still responded at 8.9 s"),
        ("saq-stuck-worker", "856 ms earlier is not the difference of two times that the sentence names"),
        ("openraft-interrupted", "another line says that every written key was read"),
    ],
)
def test_false_statements_of_release_0_7_are_found(name, problem):
    assert any(each.endswith(problem) for each in audit(SHARED / name))


@needs_shared
@pytest.mark.parametrize(
    ("name", "said", "not_said"),
    [
        ("openraft-power-dated-early", "4.77-5.16 s kv1 lost power", "3.96"),
        ("openraft-unconfirmed-pause", "kv1 last responded at 8.9 s", "paused for the rest"),
        ("saq-stuck-worker", "14 s after db returned", "856 ms"),
        ("openraft-interrupted", "kv2 answered none", "Not done"),
        ("openraft-crash-after-trigger", "Done received snapshot chunk", "not known"),
        ("openraft-crash-text", "cannot restart: Log id is not consecutive when append", "StorageError"),
        ("seaweedfs-power-without-effect", "filer lost power", "ineffective"),
        ("postfix-power-blamed-on-disk", "relay lost power. relay last responded at 6.6 s", "slow disk"),
        ("mosquitto-one-fault", "central was shut down gracefully", "not known"),
        ("seaweedfs-lost-delete", "Deleted value returned", "write of null"),
        ("seaweedfs-lost-delete", "s filer acknowledged delete of", "Stale read"),
        ("seaweedfs-lost-delete", "unsynced data was lost in data/filerldb2/00/000001.log", "not known"),
        ("huey-lost-job", "worker was shut down gracefully", "was stopped"),
        ("read-committed", "Internal on append1", "Context"),
        ("prometheus-refuses-writes", "served no set add in the 80 s after 11.6 s", "of operations served"),
        ("rsyslog-wrong-gap", "of writes served, longest gap 6.95 s", "of operations served"),
    ],
)
def test_what_is_said_instead(name, said, not_said, tmp_path):
    if name not in SUMMARIES:
        run, verdict = checked_again(SHARED / name, tmp_path)
        assert audit(run, verdict) == []
        SUMMARIES[name] = summary(decode_verdict(verdict), width=400)
    text = SUMMARIES[name]
    assert said in text
    assert not_said not in text


def test_a_forged_witness_is_found(tmp_path):
    run, verdict = checked_again(RELEASED / "version_0_11_0/runs/waited", tmp_path)
    assert audit(run, verdict) == []
    promises = {each["name"]: each for each in verdict["promises"]}
    promises["node-recovery"]["witness"]["operations"].pop()
    promises["register"]["witness"]["count"] += 1
    promises["failover"]["outcome"] = "held"
    subjects = {each.split()[0].rstrip(":") for each in audit(run, verdict)}
    assert subjects == {"register", "node-recovery", "failover", "verdict"}
