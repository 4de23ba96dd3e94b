from collections import Counter

import pytest

from raftstorm.harness.options.loading import normalize
from raftstorm.harness.search.real.space import read_space
from tests.harness.search.real.fake_cluster import search


@pytest.mark.heavy
def test_changes_of_members_get_a_fair_share_of_a_search():
    options = {"cluster": "local", "nemesis": "partition,kill,pause,membership", "scenario": "none"}
    tasks, _ = search(read_space(normalize(options))[0], 6)
    kinds = Counter(fault.kind for task in tasks for episode in task.episodes for fault in episode.faults)
    assert kinds["membership"] > kinds.total() / 10
