"""What verifies a cut, and how one cut replaces another, against fake nodes."""

from types import SimpleNamespace

import pytest

from raftstorm.checkers.events import Event
from raftstorm.harness.nemesis import partition_shapes
from raftstorm.harness.nemesis.nemesis import Nemesis
from raftstorm.harness.nemesis.partition import FAULT
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.scenarios.faults import Faults
from raftstorm.harness.scenarios.not_reached import NotReached
from raftstorm.harness.scenarios.observer import Observer
from raftstorm.harness.shell.partitions import ShellNetwork
from tests.harness.shell.fake_nodes import Site

NAMES = ("n1", "n2", "n3")
ONE_WAY = partition_shapes.one_way(["n1"], ["n2"])
FIRST, SECOND = (partition_shapes.components([name], [*set(NAMES) - {name}]) for name in NAMES[:2])


@pytest.fixture
def site():
    """`timeouts` has that of each probe, and `before_probe` is called before it."""
    site = Site(NAMES)
    site.network, site.timeouts, site.before_probe = ShellNetwork(site.world, site.nodes), [], lambda: None
    probed = site.probed

    def probe(source, targets, timeout_s):
        site.before_probe()
        site.timeouts.append(timeout_s)
        outcomes = probed(source, targets, timeout_s)
        return outcomes if timeout_s else dict.fromkeys(outcomes, "silent")

    site.probed = probe
    return site


def test_a_counted_probe_needs_no_silence(site):
    assert site.world.run(site.network.cut("f1", ONE_WAY)).effective
    assert site.timeouts == [0]


def test_other_traffic_does_not_stand_in_for_the_probe(site):
    site["n2"].ineffective_rules, site["n2"].traffic = True, {site["n1"].address: 9}
    cut = site.world.run(site.network.cut("f1", ONE_WAY))
    assert (cut.effective, cut.reason) == (False, "n1 still reaches n2; n2 has dropped no probe from n1")


def test_a_rule_that_missed_the_first_probe_is_dated_later(site):
    probes_ns = []

    def before_probe():
        site["n2"].ineffective_rules = not probes_ns
        probes_ns.append(site.world.now())

    site.before_probe = before_probe
    cut = site.world.run(site.network.cut("f1", ONE_WAY))
    assert cut.effective
    assert cut.details["took_effect_ns"][1] > probes_ns[1]


def test_another_cut_excuses_a_counter_only_after_silence(site):
    async def work():
        await site.network.cut("f1", ONE_WAY)
        site["n2"].ineffective_rules = True
        return await site.network.cut("f2", ONE_WAY)

    assert site.world.run(work()).reason == "n1 still reaches n2"


def test_the_first_cut_sees_a_heartbeat_that_follows_its_probe(site):
    """Otherwise the nemesis would take it for idle, and add faults."""

    async def work():
        cutting = site.world.spawn(site.network.cut("f1", ONE_WAY), name="cut")
        await site.world.sleep(0.1)
        site["n2"].traffic = {site["n1"].address: 1}
        return await cutting

    assert site.world.run(work()).details["affected"] == {"n1->n2": 1}


def replace_cut(site, before_second=lambda: None):
    """Returns the links that were cut at each millisecond of the change, and the steps of both faults."""
    cuts, steps = [], []

    def record(**fields):
        steps.append(f"{fields['fault']} {fields['value']['action']} {fields['type'].value}")
        faults.observe(Event(index=len(steps), time=site.world.now(), **fields))

    statuses, kinds = lambda: dict.fromkeys(NAMES), {"partition": FAULT}
    nemesis = Nemesis(site.world, kinds, Capabilities(network=site.network), SimpleNamespace(record=record), statuses)
    faults = Faults(nemesis, kinds, Observer(site.world, NAMES, bool, lambda: None, 5), 5)

    async def watch():
        while True:
            cuts.append(site.cut_links())
            await site.world.sleep(0.001)

    async def work():
        old = await faults.inject("partition", groups=[["n1"]])
        before_second()
        watching = site.world.spawn(watch(), name="watch")
        try:
            await faults.replace_cut(old, faults.begin("partition", groups=[["n2"]]))
        finally:
            watching.cancel()
            await nemesis.end_all()

    for machine, slowness_s in zip(site.machines.values(), (0.002, 0.02, 0.05), strict=True):
        machine.slowness_s = slowness_s
    site.world.run(work())
    return cuts, steps[2:6]


def test_the_old_cut_ends_once_the_new_rules_are_on_every_node(site):
    cuts, steps = replace_cut(site)
    assert all(links >= FIRST or links >= SECOND for links in cuts)
    assert cuts[-1] == SECOND
    assert steps[:2] == ["s2 begin invoke", "s1 end invoke"]
    assert sorted(steps[2:]) == ["s1 end ok", "s2 begin ok"]


def test_a_replacement_that_drops_nothing_is_noticed(site):
    with pytest.raises(NotReached, match="n2 still reaches n3"):
        replace_cut(site, lambda: [setattr(site[name], "ineffective_rules", True) for name in NAMES])


def test_a_cut_covers_each_address_that_identifies_the_peer(site):
    site["n1"].other_addresses = ["192.168.7.1", "172.17.0.1"]
    site["n2"].other_addresses = ["192.168.7.2", "172.17.0.1"]
    site["n2"].traffic = {"192.168.7.1": 9}
    cut = site.world.run(site.network.cut("f1", ONE_WAY))
    assert site["n2"].chains == {"raftstorm-f1": [site["n1"].address, "192.168.7.1"]}
    assert (cut.effective, [*cut.details["affected"].values()]) == (True, [9])


def test_an_address_that_appears_during_a_cut_is_a_bypass_and_the_next_cut_covers_it(site):
    async def work():
        await site.network.cut("f1", ONE_WAY)
        site["n1"].other_addresses = ["10.0.0.100"]
        healed = await site.network.heal("f1")
        await site.network.cut("f2", ONE_WAY)
        return healed

    assert site.world.run(work()).details["bypass"] == ["n1 got the address 10.0.0.100 while it was cut off"]
    assert "10.0.0.100" in site["n2"].chains["raftstorm-f2"]
