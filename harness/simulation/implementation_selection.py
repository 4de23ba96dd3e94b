"""Selects the Raft implementation of a simulated run, and restricts the run's faults to those it supports."""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import replace

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.variant_subset import VariantSubset
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.simulation.bundled.implementation import BundledImplementation
from raftstorm.harness.simulation.interface import Implementation


def open_implementation(plan: Plan) -> Implementation:
    """Returns the implementation that the plan names, which the caller must close. Raises BadInput."""
    command = plan.experiment.node_command
    if command is None:
        return BundledImplementation(modified=plan.experiment.node_source is not None)
    # These import parts of the bundled node that a --node-source copy need not have.
    from raftstorm.harness.simulation.external.implementation import ExternalImplementation
    from raftstorm.harness.simulation.external.process import AdapterProcess

    return ExternalImplementation(AdapterProcess(command), plan.node_names)


def supported_kinds(kinds: Mapping[str, FaultKind], features: Set[str]) -> dict[str, FaultKind]:
    """Removes the fault variants that need a missing feature, and the kinds that have no variant left."""
    supported = {}
    for name, kind in kinds.items():
        variants = tuple(each for each, variant in kind.variants.items() if variant.feature in (None, *features))
        if len(variants) == len(kind.variants):
            supported[name] = kind
        elif variants:
            supported[name] = VariantSubset(kind, variants)
    return supported


def restrict_faults(plan: Plan, features: Set[str]) -> Plan:
    """Removes unsupported faults from a plan. Raises BadInput if the user explicitly requested one of them."""
    kinds = supported_kinds(plan.kinds, features)
    missing = plan.kinds.keys() - kinds.keys()
    if missing and not (plan.experiment.swarm and kinds):
        raise BadInput(
            f"The adapter does not declare the features that {min(missing)} faults need: choose other faults "
            "with --nemesis."
        )
    return replace(plan, kinds=kinds)
