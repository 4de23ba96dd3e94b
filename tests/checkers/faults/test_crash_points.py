import msgspec
import pytest

from raftstorm.checkers.faults.crash_points import (
    CrashPoint,
    Unsynced,
    crash_point_of,
    lost_names,
    lost_only_under_posix,
    read_crash_point,
    was_strict,
)

RENAME = Unsynced("renaming", "snap/#.db", "snap/tmp#")


@pytest.mark.parametrize(
    ("text", "point"),
    [
        ("write wal/#.wal", CrashPoint("write", "wal/#.wal")),
        ("sync snap; unsynced: renaming snap/tmp# to snap/#.db", CrashPoint("sync", "snap", (RENAME,))),
        ("unsynced: removing a b", CrashPoint(unsynced=(Unsynced("removing", "a b"),))),
        ("sync .; unsynced: exchanging a and b", CrashPoint("sync", ".", (Unsynced("exchanging", "b", "a"),))),
        (
            "create x; unsynced: new data of a, b, truncation of {c}",
            CrashPoint("create", "x", (Unsynced("new data", "a, b"), Unsynced("truncation", "{c}"))),
        ),
        ("unsynced: nonsense", CrashPoint(unsynced=(Unsynced("", "nonsense"),))),
    ],
)
def test_a_point_is_read_from_its_text_and_from_its_json(text, point):
    assert str(point) == text
    assert read_crash_point(text) == point
    assert read_crash_point(msgspec.json.decode(msgspec.json.encode(point))) == point


def test_evidence_may_be_text():
    evidence = {
        "point": "sync snap",
        "lost_names": ["creating a", str(RENAME)],
        "lost_only_under_posix": ["creating a"],
    }
    assert crash_point_of(evidence) == CrashPoint("sync", "snap")
    assert lost_names(evidence) == (Unsynced("creating", "a"), RENAME)
    assert lost_only_under_posix(evidence) == (Unsynced("creating", "a"),)
    assert was_strict(evidence)


def test_records_take_precedence_over_their_text():
    rename = {"kind": "renaming", "path": "c", "source": "a to b"}
    evidence = {"semantics": "linux", "names": ["renaming a to b to c"], "lost_names": [rename]}
    assert lost_names(evidence) == (Unsynced("renaming", "c", "a to b"),)
    assert (crash_point_of(evidence), lost_only_under_posix(evidence), was_strict(evidence)) == (None, (), False)
