"""Every place, asked to do what it claims.

Every variant of every kind of fault is quick in a simulation alone. Processes are asked for a few of each kind, and
containers and hosts for what tests/harness/nemesis and tests/harness/cluster want of them. This asks all places for
everything:

    pytest -n 1 -m slow tests/end_to_end/conformance
"""

from __future__ import annotations

import platform
from collections.abc import Callable, Collection, Iterator

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.cluster.local import faulty_disk
from raftstorm.harness.nemesis.commands import load_kinds
from raftstorm.harness.nemesis.fault import FaultKind
from raftstorm.harness.nemesis.variant_subset import VariantSubset, restrict_variants
from raftstorm.harness.node.capabilities import Capabilities
from raftstorm.harness.run.config.backends import BACKEND_CAPABILITIES, available_capabilities, limited_variants
from tests.end_to_end.conformance import checks
from tests.end_to_end.conformance.sites import PLACES, Check, Site, on_local, on_one_local

OF: dict[str, tuple[Check, ...]] = {
    "network": (checks.cuts_add_up, checks.cuts_may_begin_at_once, checks.one_way_is_one_way),
    "processes": (
        checks.killed_servers_are_gone,
        checks.paused_servers_are_silent,
        checks.restarts_tell_what_they_did,
    ),
    "clocks": (checks.clocks_add_up_and_outlive_servers,),
}
"""Beside the kinds of fault: by what a place must be able to do."""
ON_DISKS = ("disk", "power")
"""Local nodes have such disks only where these are tested: here if every variant is, and for some of them, which are
looked at more closely, in tests/harness/nemesis/test_disks_on_nodes.py."""
MARKS = {
    "docker": [pytest.mark.docker, pytest.mark.slow],
    "ssh": [pytest.mark.docker, pytest.mark.slow],
    "local": [pytest.mark.skipif(platform.system() != "Linux", reason="local processes need Linux")],
}


def kinds_of(place: str) -> dict[str, FaultKind]:
    kinds = restrict_variants(
        load_kinds(plugins.names("fault")),
        limited_variants(place, faulty_disks=place == "docker" or not faulty_disk.unavailable_reason()),
    )
    return {name: kind for name, kind in kinds.items() if kind.needs in available_capabilities(place)}


def in_turn(*checks: Check) -> Check:
    """On one cluster: each leaves it as it was."""

    async def check(site: Site) -> None:
        for each in checks:
            await each(site)

    return check


def cases() -> Iterator[object]:
    for place in PLACES:
        marks = MARKS.get(place, [])
        claimed = tuple(name for name in available_capabilities(place) if place != "local" or name != "power")
        yield pytest.param(
            place, in_turn(checks.starts, checks.offers(claimed)), id=f"{place}: what it claims", marks=marks
        )
        for claim in claimed:
            if claim in OF:
                yield pytest.param(place, in_turn(*OF[claim]), id=f"{place}: {claim}", marks=marks)
        yield pytest.param(place, checks.many_faults_at_once, id=f"{place}: many at once", marks=marks)
        for name, kind in kinds_of(place).items():
            if place == "local" and name in ON_DISKS:
                continue
            every = marks if place == "sim" else [*marks, pytest.mark.slow]
            yield pytest.param(place, checks.every_variant(kind), id=f"{place}: every {name}", marks=every)
            if place == "local":
                some = VariantSubset(kind, all_words(kind.variants))
                yield pytest.param(place, checks.every_variant(some), id=f"{place}: some {name}", marks=marks)


def all_words(variants: Collection[str]) -> tuple[str, ...]:
    """A few variants that have every word of all: each shape of a fault, and each choice of whom it hits."""
    chosen: list[str] = []
    missing = {word for name in variants for word in name.split("-")}
    while missing:
        chosen.append(max(variants, key=lambda name: len(missing.intersection(name.split("-")))))
        missing.difference_update(chosen[-1].split("-"))
    return tuple(chosen)


def test_a_few_variants_with_every_word() -> None:
    everyone = ("one", "leader", "all")
    names = [f"{shape}-{targets}" for shape in ("jump-back", "jump-forward", "drift") for targets in everyone]
    assert all_words(names) == ("jump-back-one", "jump-forward-leader", "drift-all")


def test_places_are_those_of_the_command() -> None:
    assert set(PLACES) <= set(BACKEND_CAPABILITIES)
    assert {claim for claims in BACKEND_CAPABILITIES.values() for claim in claims} <= set(
        Capabilities.__dataclass_fields__
    )


@pytest.fixture(scope="module")
def on_local_nodes() -> Iterator[Callable[[Check], None]]:
    """One cluster: to bring it up takes longer than most checks. Of five nodes, as most runs have."""
    with on_one_local(faulty_disks=False) as do:
        yield do


@pytest.mark.parametrize(("place", "check"), list(cases()))
def test_a_place_does_what_it_claims(place: str, check: Check, request: pytest.FixtureRequest) -> None:
    do = request.getfixturevalue("on_local_nodes") if place == "local" else PLACES[place]
    do(check)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=MARKS["local"]) for name in ON_DISKS if name in kinds_of("local")]
)
def test_every_fault_of_a_disk_on_local_nodes(name: str) -> None:
    """As the kinds of other faults above, on nodes whose disks can fail."""
    on_local(checks.every_variant(kinds_of("local")[name]))
