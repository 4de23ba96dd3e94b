"""Compares the mark "By design?" of complete runs with what really harmed their clusters. `-s` prints the counts."""

import json
from collections import Counter
from itertools import count
from pathlib import Path

import pytest

from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.headline import headlines
from tests.command import command_output
from tests.harness.systems.custom.fake_file import verdict_of
from tests.results.cause.mixed_settings import VOLATILE, Cluster

pytestmark = pytest.mark.virtual_time


def outcome(seed):
    cluster = Cluster(seed)
    options = [f"--{name}={value}" for name, value in cluster.options().items()]
    _, verdict, _ = verdict_of("run", *options, f"--name=s{seed}", f"--seed={seed}", "--json")
    if not (marks := [each.limit for each in headlines(decode_verdict(verdict))]):
        return "no anomaly"
    if cluster.explanation is None:
        return "excused bug" if any(marks) else "unmarked bug"
    if any(mark and cluster.explanation.text not in mark for mark in marks):
        return "wrong limit"
    return "marked loss" if all(marks) else "missing mark"


@pytest.mark.parametrize("seeds", [(0, 1, 4, 5, 6, 12, 20, 45, 97), pytest.param(range(120), marks=pytest.mark.slow)])
def test_only_what_a_setting_has_lost_is_marked(seeds):
    outcomes = {seed: outcome(seed) for seed in seeds}
    print(Counter(outcomes.values()))
    wrong = {seed: each for seed, each in outcomes.items() if each in ("excused bug", "wrong limit", "missing mark")}
    assert not wrong, str(wrong)
    assert {"marked loss", "unmarked bug"} <= {*outcomes.values()}


@pytest.mark.parametrize("limit", [VOLATILE, None])
def test_a_night_shows_the_same_mark(limit):
    cluster = next(each for each in map(Cluster, count()) if (each.explanation, each.workload) == (limit, "set"))
    options = cluster.options() | {"workload": ["set"], "name": "c", "runs": 1}
    Path("night.toml").write_text("[[cell]]\n" + "".join(f"{k} = {json.dumps(v)}\n" for k, v in options.items()))
    code, out, err = command_output("nightly", "night.toml")
    assert code == 1, out + err
    for text in (out, *(Path("results/nights/latest", name).read_text() for name in ("index.html", "junit.xml"))):
        assert ("ay be by design" in text, VOLATILE.text in text) == (bool(limit), bool(limit))
