"""Long and repetitive lines. A reader that took quadratic time would need minutes for each."""

import random
import re

import pytest

from raftstorm.harness.on_nodes.log_watcher import compile_pattern
from tests.results.log_readers import PIECES, READERS, STAMP


@pytest.mark.parametrize("name", READERS)
def test_every_reader_takes_long_lines_and_shows_only_a_part(name, tmp_path):
    rng = random.Random(name)
    for unit in ("x", *("".join(rng.sample(PIECES, rng.randint(1, 3))) for _ in range(2))):
        line = rng.choice([STAMP, ""]) + rng.choice(PIECES) + unit * (100_000 // len(unit))
        shown = READERS[name]([*[line[:80]] * 50, line], tmp_path)
        assert max(map(len, shown), default=0) <= 2000, unit


def test_a_triggers_pattern_matches_the_same_lines_without_backtracking():
    rng = random.Random(1)
    for _ in range(200):
        pattern = ".*".join(rng.choices(["a", "ab", "b a"], k=3))
        line = "".join(rng.choices("ab ", k=12))
        assert bool(compile_pattern(pattern).search(line)) == bool(re.search(pattern, line))
