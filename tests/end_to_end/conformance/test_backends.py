"""Runs the conformance checks on every backend.

By default, only the simulator runs every variant. Local processes run a sample, and Docker and SSH rely on
tests/harness/nemesis and tests/harness/cluster. This runs everything on every backend:

    pytest -n 1 -m slow tests/end_to_end/conformance
"""

from __future__ import annotations

import platform
from collections.abc import Callable, Collection, Iterator

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.backends.local import faulty_disk
from raftstorm.harness.backends.selection import installed_backends, load_backend
from raftstorm.harness.nemesis.commands import load_kinds
from raftstorm.harness.nemesis.variant_subset import VariantSubset, restrict_variants
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.plugins.node.capabilities import Capabilities
from tests.end_to_end.conformance import checks
from tests.end_to_end.conformance.sites import BACKENDS, Check, Site, on_local, on_one_local

pytestmark = pytest.mark.processes

EXTRA_CHECKS: dict[str, tuple[Check, ...]] = {
    "network": (checks.cuts_add_up, checks.cuts_may_begin_at_once, checks.one_way_is_one_way),
    "processes": (
        checks.killed_servers_are_gone,
        checks.paused_servers_are_silent,
        checks.restarts_report_their_kills,
    ),
    "clocks": (checks.clocks_add_up_and_outlive_servers,),
}
"""Additional checks, by the capability that they need."""
ON_DISKS = ("disk", "power")
"""The kinds that need faulty disks. tests/harness/nemesis/test_disks_on_nodes.py tests some of their variants by
default.
"""
LIKE_KILLS = ("restart", "terminate", "replace")
"""On local nodes, these use the same process control as kills, and only slow tests try them."""
MARKS = {
    "docker": [pytest.mark.docker, pytest.mark.slow],
    "ssh": [pytest.mark.docker, pytest.mark.slow],
    "local": [pytest.mark.skipif(platform.system() != "Linux", reason="local processes need Linux")],
}


def available_capabilities(name: str) -> list[str]:
    backend = load_backend(name)
    missing = {*backend.unavailable(), "clients"}  # a run adds that one, for its own clients
    return [capability for capability in backend.capabilities if capability not in missing]


def kinds_of(backend: str) -> dict[str, FaultKind]:
    kinds = restrict_variants(
        load_kinds(plugins.names("fault")),
        load_backend(backend).variants(faulty_disks=backend == "docker" or not faulty_disk.unavailable_reason()),
    )
    return {name: kind for name, kind in kinds.items() if kind.needs in available_capabilities(backend)}


def in_turn(*checks: Check) -> Check:
    """Combine checks to run on one cluster."""

    async def check(site: Site) -> None:
        for each in checks:
            await each(site)

    return check


def cases() -> Iterator[object]:
    for backend in BACKENDS:
        marks = MARKS.get(backend, [])
        claimed = tuple(name for name in available_capabilities(backend) if backend != "local" or name != "power")
        yield pytest.param(
            backend, in_turn(checks.starts, checks.offers(claimed)), id=f"{backend}: what it claims", marks=marks
        )
        for claim in claimed:
            if claim in EXTRA_CHECKS:
                yield pytest.param(backend, in_turn(*EXTRA_CHECKS[claim]), id=f"{backend}: {claim}", marks=marks)
        if backend != "sim":
            yield pytest.param(backend, checks.only_the_servers_traffic_counts, id=f"{backend}: traffic", marks=marks)
        yield pytest.param(backend, checks.many_faults_at_once, id=f"{backend}: many at once", marks=marks)
        for name, kind in kinds_of(backend).items():
            # Triggers wait for events, such as elections, that a healthy cluster does not produce.
            # The bundled node has no second version; test_upgrades.py uses a server that has.
            if name == "trigger" or kind.needs == "upgrades" or (backend == "local" and name in ON_DISKS):
                continue
            every = marks if backend == "sim" else [*marks, pytest.mark.slow]
            yield pytest.param(backend, checks.every_variant(kind), id=f"{backend}: every {name}", marks=every)
            if backend == "local" and name not in LIKE_KILLS:
                some = VariantSubset(kind, covering_variants(kind.variants))
                yield pytest.param(backend, checks.every_variant(some), id=f"{backend}: some {name}", marks=marks)


def covering_variants(variants: Collection[str]) -> tuple[str, ...]:
    """Choose a few variants that cover every shape and every target."""
    chosen: list[str] = []
    missing = {word for name in variants for word in name.split("-")}
    while missing:
        chosen.append(max(variants, key=lambda name: len(missing.intersection(name.split("-")))))
        missing.difference_update(chosen[-1].split("-"))
    return tuple(chosen)


def test_sample_covers_every_shape_and_target() -> None:
    everyone = ("one", "leader", "all")
    names = [f"{shape}-{targets}" for shape in ("jump-back", "jump-forward", "drift") for targets in everyone]
    assert covering_variants(names) == ("jump-back-one", "jump-forward-leader", "drift-all")


def test_backends_match_the_cluster_option() -> None:
    assert set(BACKENDS) <= {backend.name for backend in installed_backends()}
    assert {claim for backend in installed_backends() for claim in backend.capabilities} <= set(
        Capabilities.__dataclass_fields__
    )


@pytest.fixture(scope="module")
def on_local_nodes() -> Iterator[Callable[[Check], None]]:
    """Share one five-node cluster, since starting it takes longer than most checks."""
    with on_one_local(faulty_disks=False) as do:
        yield do


@pytest.mark.parametrize(("backend", "check"), list(cases()))
def test_backend_supports_its_capabilities(backend: str, check: Check, request: pytest.FixtureRequest) -> None:
    do = request.getfixturevalue("on_local_nodes") if backend == "local" else BACKENDS[backend]
    do(check)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=MARKS["local"]) for name in ON_DISKS if name in kinds_of("local")]
)
def test_every_disk_fault_on_local_nodes(name: str) -> None:
    on_local(checks.every_variant(kinds_of("local")[name]))
