"""The in-memory log. Entries are written as their terms."""

from __future__ import annotations

import pytest

from raftstorm.node_image.raft.log import Log
from raftstorm.node_image.raft.types import Entry, EntryKind
from tests.node_image.raft.manual_cluster import entries


def terms(log: Log) -> list[int]:
    return [log.term(index) or 0 for index in range(log.offset + 1, log.last_index + 1)]


@pytest.mark.parametrize(
    ("committed", "previous", "sent", "match", "truncated_from", "after"),
    [
        (0, (3, 2), (2, 2), 5, None, [1, 1, 2, 2, 2]),
        (0, (0, 0), (1, 1), 2, None, [1, 1, 2]),
        (0, (2, 1), (3, 3), 4, 3, [1, 1, 3, 3]),
        (0, (1, 1), (1, 2, 2), 4, None, [1, 1, 2, 2]),
        (0, (1, 1), (), 1, None, [1, 1, 2]),
        (0, (4, 2), (2,), -1, None, [1, 1, 2]),
        (0, (3, 1), (2,), -1, None, [1, 1, 2]),
        (2, (0, 0), (1, 1, 3), 3, 3, [1, 1, 3]),
        (3, (0, 0), (1,), 3, None, [1, 1, 2]),
    ],
    ids=[
        "new entries",
        "a duplicate of old ones cuts nothing",
        "a conflict cuts what follows",
        "overlap",
        "a probe",
        "a gap",
        "another term at the previous index",
        "a message from before the commit index brings what lies beyond",
        "nothing beyond the commit index",
    ],
)
def test_merge(
    committed: int,
    previous: tuple[int, int],
    sent: tuple[int, ...],
    match: int,
    truncated_from: int | None,
    after: list[int],
) -> None:
    """Figure 2, AppendEntries, receiver, steps 2 to 4."""
    log = Log(0, 0, entries(1, 1, 1, 2))
    log.commit_to(committed)
    assert log.merge(*previous, entries(previous[0] + 1, *sent)) == (match, truncated_from)
    assert terms(log) == after


@pytest.mark.parametrize(
    ("index", "term", "expected"),
    [
        (7, 9, (7, 6)),
        (9, 6, (7, 6)),
        (7, 5, (5, 4)),
        (4, 4, (4, 4)),
        (7, 3, (2, 2)),
        (7, 1, (1, 0)),
        (1, 1, (1, 0)),
        (0, 9, (0, 0)),
    ],
)
def test_find_conflict_hint(index: int, term: int, expected: tuple[int, int]) -> None:
    """Paper 5.3. The log starts after a snapshot at index 2, term 2."""
    log = Log(2, 2, entries(3, 4, 4, 4, 6, 6))
    assert log.find_conflict_hint(index, term) == expected


@pytest.mark.parametrize(
    ("max_entries", "max_bytes", "expected"),
    [(10, 1000, 4), (2, 1000, 2), (10, 25, 2), (10, 30, 3), (10, 5, 1)],
)
def test_slice_respects_both_limits_but_returns_at_least_one_entry(
    max_entries: int, max_bytes: int, expected: int
) -> None:
    log = Log(0, 0, [Entry(1, index, EntryKind.COMMAND, b"0123456789") for index in range(1, 6)])
    found, size = log.slice(2, max_entries, max_bytes)
    assert [entry.index for entry in found] == list(range(2, 2 + expected))
    assert size == 10 * expected


@pytest.mark.parametrize(
    ("max_entries", "max_bytes", "before"), [(10, 1000, 0), (2, 1000, 2), (10, 25, 2), (10, 30, 1), (0, 1000, 4)]
)
def test_tail_respects_both_limits(max_entries: int, max_bytes: int, before: int) -> None:
    log = Log(0, 0, [Entry(1, index, EntryKind.COMMAND, b"0123456789") for index in range(1, 6)])
    assert log.tail_before(4, max_entries, max_bytes) == before


def test_replaced_entries_are_stored_again() -> None:
    log = Log(0, 0, entries(1, 1))
    log.append(entries(2, 1, 1))
    assert log.take_unstable() == entries(2, 1, 1)
    log.merge(1, 1, entries(2, 2))
    assert log.take_unstable() == entries(2, 2)
    assert log.take_unstable() == ()


def test_compaction_keeps_unstable_entries_and_the_boundary_term() -> None:
    log = Log(0, 0, ())
    log.append(entries(1, 1, 1, 2))
    log.take_unstable()
    log.append(entries(4, 3))
    log.commit_to(4)
    log.take_committed()
    log.applied_to(4)
    log.compact(4)
    assert (log.offset, log.term(3), log.term(2), log.term(4)) == (3, 2, None, 3)


def test_gap_in_recovered_entries_is_rejected() -> None:
    with pytest.raises(ValueError, match="not contiguous after index 2"):
        Log(2, 1, entries(4, 1))


def test_recovered_entries_from_before_the_snapshot_are_dropped() -> None:
    log = Log(2, 1, entries(1, 1, 1, 2))
    assert (log.offset, log.last_index, terms(log)) == (2, 3, [2])


def test_applied_index_cannot_pass_delivered_entries() -> None:
    log = Log(0, 0, entries(1, 1, 1))
    log.commit_to(2)
    with pytest.raises(ValueError, match="applied index 2"):
        log.applied_to(2)
    log.take_committed()
    log.applied_to(2)
