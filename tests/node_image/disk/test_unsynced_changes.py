"""Unsynced file changes, compared with a naive implementation."""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftstorm.node_image.disk.unsynced_changes import (
    SECTOR_BYTES,
    Change,
    Resize,
    Write,
    can_tear,
    overlay,
    size_after,
    survivors,
    torn,
    written_bytes,
)
from tests.node_image.disk.memory_store import changed

SIZES = st.integers(0, 1500)
CHANGES = st.one_of(st.builds(Write, SIZES, st.binary(max_size=1200)), st.builds(Resize, SIZES))
SEEDS = st.integers(0, 1 << 32).map(Random)


@pytest.mark.heavy
@given(st.binary(max_size=1500), st.lists(CHANGES), SIZES, SIZES)
def test_overlay_of_a_slice_matches_the_whole_file(
    content: bytes, changes: list[Change], offset: int, size: int
) -> None:
    whole = changed(content, changes)
    piece = bytearray(content[offset : offset + size].ljust(size, b"\0"))
    overlay(piece, offset, changes)
    assert bytes(piece[: max(0, len(whole) - offset)]) == whole[offset : offset + size]
    assert size_after(len(content), changes) == len(whole)


@pytest.mark.heavy
@given(st.binary(max_size=1500), st.lists(CHANGES), st.data())
def test_changes_are_idempotent(content: bytes, changes: list[Change], data: st.DataObject) -> None:
    """A sync in progress may already have applied some of the changes."""
    made = data.draw(st.integers(0, len(changes)))
    assert changed(changed(content, changes[:made]), changes) == changed(content, changes)


@pytest.mark.heavy
@given(st.binary(max_size=1500), st.lists(CHANGES), SEEDS)
def test_power_failure_invents_no_data(content: bytes, changes: list[Change], rng: Random) -> None:
    """Every byte is zero or existed at some time since the sync, and likewise for the size."""
    surviving = changed(content, survivors(changes, len(content), rng))
    states = [changed(content, changes[:number]) for number in range(len(changes) + 1)]
    assert any(size_is_between(len(surviving), len(before), len(after)) for before, after in pairs(states))
    for position, byte in enumerate(surviving):
        assert byte in {0} | {state[position] for state in states if position < len(state)}


def test_power_failure_can_lose_or_keep_everything() -> None:
    changes: list[Change] = [Write(0, b"a" * 700), Write(700, b"b" * 700)]
    surviving = {changed(b"", survivors(changes, 0, Random(seed), any_byte=True)) for seed in range(300)}
    assert b"" in surviving
    assert b"a" * 700 + b"b" * 700 in surviving
    assert any(0 < len(content) < 700 for content in surviving), "a torn first write"
    assert any(700 < len(content) < 1400 for content in surviving), "a torn second write"
    zeros = [content for content in surviving if bytes(SECTOR_BYTES) in content]
    assert zeros, "a sector that was lost, and later ones were not"


@pytest.mark.heavy
@given(st.lists(CHANGES), SEEDS)
def test_torn_write_survives_partially(changes: list[Change], rng: Random) -> None:
    changes.append(Write(3000, b"the last"))
    assert can_tear(changes, 1500)
    surviving = torn(changes, 1500, rng)
    assert surviving[: len(changes) - 1] == changes[:-1]
    assert written_bytes(surviving) < written_bytes(changes)


def test_a_torn_write_ends_early_or_lacks_one_sector() -> None:
    old = b"o" * 600
    outcomes = {
        changed(old, torn([Write(500, b"n" * 600)], len(old), Random(seed), any_byte=True)) for seed in range(200)
    }
    whole = b"o" * 500 + b"n" * 600
    shortened = {each for each in outcomes if len(each) < len(whole)}
    assert len(shortened) > 10
    assert all(each in (whole[: len(each)], whole[:512] + old[512:]) for each in shortened)
    assert outcomes - shortened == {
        old[:512] + whole[512:],
        whole[:512] + old[512:] + bytes(1024 - len(old)) + whole[1024:],
        whole[:1024] + bytes(len(whole) - 1024),
    }


@pytest.mark.parametrize(
    ("size", "writes", "sizes"),
    [
        (100, [(100, 40)], {100, 140}),
        (100, [(100, 40), (140, 3000)], {100, 140, 3140}),
        (4000, [(4000, 5000)], {4000, 4096, 8192, 9000}),
        (600, [(500, 600)], {600, 1100}),
    ],
)
def test_a_file_ends_at_a_page_or_at_the_end_of_a_write(
    size: int, writes: list[tuple[int, int]], sizes: set[int]
) -> None:
    changes: list[Change] = [Write(offset, b"n" * length) for offset, length in writes]
    outcomes = [lose(changes, size, Random(seed)) for lose in (survivors, torn) for seed in range(300)]
    assert {len(changed(b"o" * size, each)) for each in outcomes} == sizes


def test_a_short_append_is_torn_by_leaving_zeros() -> None:
    assert changed(b"old", torn([Write(3, b"new")], 3, Random(1))) == b"old\0\0\0"


def test_untearable_writes() -> None:
    assert not can_tear([], 0)
    assert not can_tear([Resize(100), Write(3, b"x"), Write(9, b"")], 0)
    assert not can_tear([Write(600, b"within a sector that is there")], 1024)
    assert not can_tear([Resize(1024), Write(600, b"within a sector that is there")], 0)


WITHIN = st.integers(0, 3 * SECTOR_BYTES).flatmap(
    lambda offset: st.builds(Write, st.just(offset), st.binary(min_size=1, max_size=4 * SECTOR_BYTES - offset))
)


@pytest.mark.heavy
@given(st.lists(WITHIN, min_size=1, max_size=6), SEEDS)
def test_existing_sectors_are_overwritten_atomically(writes: list[Write], rng: Random) -> None:
    """Logs in preallocated, zeroed files rely on this."""
    content = bytes(4 * SECTOR_BYTES)
    states = [changed(content, writes[:number]) for number in range(len(writes) + 1)]
    outcomes = [changed(content, survivors(writes, len(content), rng))]
    if can_tear(writes, len(content)):
        outcomes.append(changed(content, torn(writes, len(content), rng)))
    for surviving in outcomes:
        assert len(surviving) == len(content)
        for begin in range(0, len(content), SECTOR_BYTES):
            sector = slice(begin, begin + SECTOR_BYTES)
            assert surviving[sector] in {state[sector] for state in states}


def size_is_between(size: int, one: int, other: int) -> bool:
    return min(one, other) <= size <= max(one, other)


def pairs(states: list[bytes]) -> list[tuple[bytes, bytes]]:
    return list(zip(states, [*states[1:], states[-1]], strict=True))
