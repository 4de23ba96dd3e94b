"""Parsing of interactive fault commands."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.commands import Inject, check_command, load_kinds
from raftstorm.harness.steering.parser import FaultRequest, duration, fault

KINDS = load_kinds(plugins.names("fault"))
NODES = ("n1", "n2", "n3", "n4", "n5")


def parse(text: str) -> FaultRequest:
    return fault(text.split(), KINDS, NODES)


@pytest.mark.parametrize(
    ("text", "kind", "variant", "exact"),
    [
        ("kill leader", "kill", "leader", None),
        ("kill n3 n1", "kill", None, {"nodes": ["n3", "n1"]}),
        ("kill follower-2", "kill", None, {"nodes": ["follower-2"]}),
        ("partition majorities-ring", "partition", "majorities-ring", None),
        ("partition n1 n2 / n3 n4 n5", "partition", None, {"groups": [["n1", "n2"], ["n3", "n4", "n5"]]}),
        ("partition leader", "partition", None, {"groups": [["leader"]]}),
        ("partition links=n1>n2", "partition", None, {"links": [["n1", "n2"]]}),
        ("cut n1 n2", "partition", None, {"links": [["n1", "n2"], ["n2", "n1"]]}),
        ("isolate leader n2", "partition", None, {"groups": [["leader", "n2"]]}),
        ("cut leader", "partition", None, {"groups": [["leader"]]}),
        ("clock n4 -30s", "clock", None, {"nodes": ["n4"], "offset_s": -30.0}),
        ("clock leader 100ms period_s=0.2", "clock", None, {"nodes": ["leader"], "offset_s": 0.1, "period_s": 0.2}),
        ("delay n1 n2 100ms", "packets", None, {"links": [["n1", "n2"], ["n2", "n1"]], "delay_s": 0.1}),
        ("packets links=n1>n2 loss=0.3", "packets", None, {"links": [["n1", "n2"]], "loss": 0.3}),
        ("disk n2 shape=slow sync_s=50ms", "disk", None, {"nodes": ["n2"], "shape": "slow", "sync_s": 0.05}),
        ("restart storm leader", "restart", None, {"nodes": ["leader"], "shape": "storm"}),
        ("power n2 torn=true", "power", None, {"nodes": ["n2"], "torn": True}),
    ],
)
def test_valid_commands(text: str, kind: str, variant: str | None, exact: dict[str, Any] | None) -> None:
    request = parse(text)
    assert request == FaultRequest(kind, variant, exact, 30.0)
    check_command(Inject(request.kind, request.variant, id="h1", exact=request.exact), KINDS, NODES)


def test_every_variant_parses() -> None:
    for name, kind in KINDS.items():
        for variant in kind.variants:
            seconds = 1.0 if name in ("upgrade", "downgrade") else 30.0
            assert parse(f"{name} {variant}") == FaultRequest(name, variant, None, seconds)


@pytest.mark.parametrize(
    ("text", "seconds"), [("--for 5s", 5.0), ("--for 100ms", 0.1), ("--for 2m", 120.0), ("--hold", None), ("", 30.0)]
)
def test_how_long(text: str, seconds: float | None) -> None:
    assert parse(f"kill leader {text}").seconds == seconds
    assert parse(f"{text} kill leader").seconds == seconds


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("kill", "kill takes a variant"),
        ("kill ledaer", "Unknown argument 'ledaer': did you mean 'leader'"),
        ("kill n9", "expected one of .* n1, n2"),
        ("kill leader --for", "--for takes a duration"),
        ("kill leader --fro 5s", "did you mean '--for'"),
        ("partition n1 --hodl", "did you mean '--hold'"),
        ("kill leader --for soon", "'soon' is not a duration"),
        ("kill leader --for -5s", "must be positive"),
        (f"kill leader --for {'9' * 400}s", "use --hold for no limit"),
        ("kill leader --for 5s --hold", "cannot be combined"),
        ("--for 5s", "No command was given"),
        ("isolate", "takes one or more nodes"),
        ("cut n1 n1", "`cut` takes two nodes"),
        ("cut n1 n2 n3", "`cut` takes two nodes"),
        ("delay n1", "takes one or two nodes"),
        ("delay n1 n2 slow", "'slow' is not a duration"),
        ("partition n1 /", "Partition groups cannot be empty"),
    ],
)
def test_invalid_commands(text: str, message: str) -> None:
    with pytest.raises(BadInput, match=message):
        parse(text)


def test_times() -> None:
    assert [duration(text) for text in ("5", "1.5s", "-30s", "+100ms", "1h")] == [5, 1.5, -30, 0.1, 3600]
