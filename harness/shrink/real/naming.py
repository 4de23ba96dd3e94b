"""Says what faults do, for the episodes that have no name, or have lost some of their faults."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable
from typing import Final

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.power import TORN_ON_ONE, cuts_power
from raftstorm.harness.shrink.real.recorded_faults import lists_of_names

VICTIMS: Final = {
    "all": "all nodes",
    "leader": "the leader",
    "isolate-leader": "the leader",
    "followers": "the followers",
    TORN_ON_ONE: "a node in the middle of a write",
}


def describe_faults(faults: Iterable[Inject]) -> str:
    counts = Counter(map(describe_fault, faults))
    return " and ".join(f"{text} ({count} faults)" if count > 1 else text for text, count in counts.items())


def describe_fault(fault: Inject) -> str:
    """Says what a fault does to whom, as in "kill 2 followers". It omits durations and node numbers."""
    details = fault.exact or {}
    if STEPS in details:
        return ", ".join(dict.fromkeys(f"{step.get('do')} on {step.get('on')}" for step in details[STEPS]))
    if details.keys() == {"links", "delay_s"}:
        return "slow links"
    groups, links = lists_of_names(details.get("groups")), lists_of_names(details.get("links"))
    if groups:
        first, *others = map(_describe_nodes, groups)
        return f"{fault.kind} {first} from {' and from '.join(others) or 'the others'}"
    if links and all(len(link) == 2 for link in links):
        senders, receivers = map(_describe_nodes, zip(*links, strict=True))
        return f"{fault.kind} on the links " + (
            f"among {senders}" if senders == receivers else f"from {senders} to {receivers}"
        )
    nodes = map(_describe_nodes, lists_of_names([details.get("nodes")]))
    return " ".join(
        filter(None, ("power off" if cuts_power(fault.kind, fault.exact) else fault.kind, fault.variant, *nodes))
    )


def _describe_nodes(nodes: Iterable[str]) -> str:
    """Returns words such as "the leader and 2 followers" or "1 ldap node". A name without a number stays as it is."""
    words = []
    for name, count in Counter(re.sub(r"[-_]?\d+(?=$|@)", "#", node) for node in dict.fromkeys(nodes)).items():
        stem, number, scope = name.partition("#")
        noun = {"follower": stem, "n": "node", "node": "node"}.get(stem, f"{stem} node")
        words.append(plural(count, noun) + scope if number else VICTIMS.get(name, name))
    return " and ".join(words)
