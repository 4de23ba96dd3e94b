"""Synonyms and printed notation become standard commands."""

from __future__ import annotations

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis import load_kinds
from raftstorm.harness.plugins.fault import ClusterView, all_variants
from raftstorm.harness.steering.phrasing import Phrasing

KINDS = load_kinds(["partition", "kill", "pause", "clock", "restart", "terminate", "packets"])
FAULTS = [
    {"fault": "h1", "kind": "kill", "effects": ["stops-process"], "targets": ["n2"], "text": "n2 killed"},
    {"fault": "f3", "kind": "clock", "effects": ["skews-clock"], "targets": ["n2"], "text": "n2 is ahead"},
]
PHRASING = Phrasing(KINDS, ClusterView(("n1", "n2", "n3", "n4", "n5")), FAULTS)
FORMS = {
    "kill n1": ["crash n1", "kill -9 n1", "n1 killed", "Kill N1", "kill node n1"],
    "kill n1 --for 1s": ["restart n1", "reboot n1"],
    "kill n1 n3 --hold": ["kill n1,n3 until undone"],
    "kill n1 --hold": ["restart n1 --hold"],
    "terminate n1": ["stop n1"],
    "undo h1": ["restart n2", "start n2", "bring n2 back", "end h1", "stop h1", "undo 1", "heal kill", "undo kill n2"],
    "undo f3": ["undo #3", "restore the clock of n2"],
    "undo h1 f3": ["heal n2"],
    "heal": ["heal all", "undo all", "clear", "end all faults", "all faults healed", "stop all faults"],
    "pause n3 --for 5s": ["pause n3 5s", "freeze n3 for 5 seconds", "pause n3 --for=5s"],
    "pause leader --for 1m30s": ["pause leader 1m30s"],
    "partition n1 n2 / n3": [
        "partition n1 n2 | n3",
        "split n1,n2 n3",
        "cut n1 n2 from n3",
        "partition [n1 n2] [n3]",
        "n1 n2|n3",
        "n1 n2 | n3 partitioned",
    ],
    "partition n1 n2": ["split n1 n2 from the rest", "partition n1,n2"],
    "cut n1 n2": ["n1 and n2 partitioned"],
    "partition links=n1>n2,n3>n2": ["cut: n1->n2, n3->n2"],
    "clock n4 -30s": ["the clock of n4: 30 s behind", "skew n4 clock back by 30 s"],
    "clock n4 +5.0s --for 2s": ["skew n4 +5.0 s 2s"],
    "clock n4 5s period_s=200ms": ["clock n4 5 s, every 200 ms"],
    "delay n5 200ms": ["slow down n5 by 200 ms", "8 links of n5: delay 200 ms"],
    "packets links=n1>n2 delay_s=200ms": ["n1->n2: delay 200 ms", "packets n1->n2 delay 200 ms"],
    "packets n5 loss=0.3": ["packets n5 loss 30%", "loss n5 30%"],
    "load 50": ["load is 50 ops/s", "rate 50/s", "set load to 50"],
    "load max": ["load is unlimited"],
    "load 0": ["load is paused", "stop load", "pause the load"],
    "random-faults on": ["chaos", "random faults are on", "start nemesis", "faults on"],
    "random-faults off": ["stop random faults"],
    "clock follower-1 follower-2 follower-3 follower-4 -5s": ["clock followers -5s"],
    "kill all": ["crash all nodes"],
    "restart rolling n2 n3": [],
    "kill leader@key:a/b": [],
    "note kill the n1 | for 5 s": [],
    "shutdown": [],
    "stop all": [],
}


@pytest.mark.parametrize("standard", FORMS)
def test_forms_of_a_command(standard: str) -> None:
    for typed in (standard, *FORMS[standard]):
        assert " ".join(PHRASING.standard(typed.split())) == standard, typed


@pytest.mark.parametrize("typed", ["resume n2", "heal n1", "heal n2 n9", "undo partition"])
def test_no_other_fault_is_ended_instead(typed: str) -> None:
    with pytest.raises(BadInput, match="`undo h1` ends"):
        PHRASING.standard(typed.split())


def test_own_names_take_precedence() -> None:
    own = Phrasing({**KINDS, "freeze": KINDS["kill"]}, ClusterView(("node", "chaos", "k8min", "db-1sec")), [])
    assert own.standard(words := ["freeze", "node", "chaos", "k8min", "db-1sec"]) == words


def test_every_variant_stays_as_it_is() -> None:
    kinds = load_kinds(plugins.names("fault"))
    phrasing = Phrasing(kinds, PHRASING.view, [])
    for words in ([name, variant] for name, kind in kinds.items() for variant in all_variants(kind)):
        for typed in (words, [*words, "--hold"], [*words, "--for", "5s"]):
            assert phrasing.standard(typed) == typed
    assert phrasing.standard(["reset", "node", "5s"]) == ["reset", "node", "--for", "5s"]
    assert phrasing.standard(["reset", "node", "n1"]) == ["reset", "n1"]
