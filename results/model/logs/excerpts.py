"""Reads the parts of a log that are closest to given moments, within a budget of bytes.

A large log is scanned once, in blocks, and only the start of each block is parsed. Time and memory therefore depend on
the budget, and hardly on the size of the log.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from raftstorm.results.model.logs.clocks import Clock
from raftstorm.results.model.logs.lines import TimedLog, place

BLOCK_BYTES: Final = 4096
MAX_BLOCKS: Final = 20_000
"""The limit on the blocks whose time is looked up."""
LINE_COST: Final = 24
"""What a line counts against the budget beyond its text."""
END_WEIGHT: Final = 2
_SAMPLE_BYTES: Final = 400


class Moment(NamedTuple):
    """A time of interest. The greater its weight, the fewer lines around it are kept."""

    time: int
    weight: int


class _Block(NamedTuple):
    offset: int
    size: int
    first_line: int
    lines: int
    sample: str


def read_excerpt(
    path: Path, clock: Clock, budget_bytes: int, moments: Sequence[Moment], quoted: Sequence[int] = ()
) -> tuple[TimedLog, int]:
    """Returns lines of a log and the number of all its lines. `quoted` lines are kept first. Raises OSError."""
    with path.open("rb") as stream:
        blocks = [*_blocks(stream, 1 + path.stat().st_size // (BLOCK_BYTES * MAX_BLOCKS))]
        numbered: list[tuple[int, str]] = []
        for block in _select(blocks, clock, budget_bytes, moments, quoted):
            stream.seek(block.offset)
            text = stream.read(block.size).decode("utf-8", "replace").removesuffix("\n")
            numbered += enumerate(text.split("\n"), block.first_line)
    return place(numbered, clock), sum(block.lines for block in blocks)


def _blocks(stream: BinaryIO, sample_every: int) -> Iterator[_Block]:
    """Yields blocks of whole lines. Of a line that is longer than a block, only the start belongs to the block."""
    first_line, position = 1, 0
    while data := stream.read(BLOCK_BYTES):
        offset = stream.tell() - len(data)
        data += b"" if data.endswith(b"\n") else stream.readline(BLOCK_BYTES)
        rest = data
        while rest and not rest.endswith(b"\n"):
            rest = stream.readline(1 << 20)
        lines = data.count(b"\n") + (not data.endswith(b"\n"))
        sample = "" if position % sample_every else data[:_SAMPLE_BYTES].decode("utf-8", "replace")
        yield _Block(offset, len(data), first_line, lines, sample.partition("\n")[0])
        first_line, position = first_line + lines, position + 1


def _select(
    blocks: Sequence[_Block], clock: Clock, budget_bytes: int, moments: Sequence[Moment], quoted: Sequence[int]
) -> Sequence[_Block]:
    costs = [block.size + LINE_COST * block.lines for block in blocks]
    if sum(costs) <= budget_bytes:
        return blocks
    sampled = [(position, block.sample) for position, block in enumerate(blocks) if block.sample]
    timed = [line for line in place(sampled, clock).lines if line.time is not None]
    times = [*accumulate((line.time or 0 for line in timed), max)]
    anchors = {len(blocks) - 1: END_WEIGHT}
    if timed:
        for time, weight in moments:
            position = timed[max(0, bisect_right(times, time) - 1)].number
            anchors[position] = min(weight, anchors.get(position, weight))
    ranks = _ranks(anchors, len(blocks), 1 + budget_bytes // BLOCK_BYTES)
    starts = [block.first_line for block in blocks]
    ranks |= {max(0, bisect_right(starts, line) - 1): 0 for line in (1, *quoted)}  # line 1 reveals the time zone
    ordered = sorted(ranks, key=ranks.__getitem__)
    spent = accumulate(costs[position] for position in ordered)
    kept = [position for position, total in zip(ordered, spent, strict=True) if total <= budget_bytes]
    return [blocks[position] for position in sorted(kept)]


def _ranks(anchors: Mapping[int, int], count: int, reach: int) -> dict[int, int]:
    """Ranks blocks by their weighted distance from the nearest anchor."""
    ranks: dict[int, int] = {}
    for anchor, weight in anchors.items():
        for position in range(max(0, anchor - reach), min(count, anchor + reach + 1)):
            rank = (1 + abs(position - anchor)) * weight
            ranks[position] = min(rank, ranks.get(position, rank))
    return ranks
