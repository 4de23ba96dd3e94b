from random import Random

from raftstorm.node_image.disk.extents import BLOCK_BYTES, Extents


def test_extents_agree_with_a_set_of_blocks():
    rng, extents, blocks = Random(1), Extents(), set()
    for _ in range(2000):
        begin, end = sorted(rng.sample(range(0, 12 * BLOCK_BYTES, BLOCK_BYTES // 2), 2))
        touched = {offset // BLOCK_BYTES for offset in range(begin, end, BLOCK_BYTES // 2)}
        assert extents.covers(begin, end) == (touched <= blocks)
        if rng.random() < 0.5:
            assert extents.add(begin, end) == bool(touched - blocks)
            blocks |= touched
        else:
            extents.remove(begin, end)
            blocks -= {block for block in touched if begin <= block * BLOCK_BYTES <= end - BLOCK_BYTES}
        assert {offset // BLOCK_BYTES for each in extents for offset in range(*each, BLOCK_BYTES)} == blocks
        assert extents.size_bytes == len(blocks) * BLOCK_BYTES
