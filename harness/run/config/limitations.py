"""What cannot be done in an experiment, though it can in others like it; and why."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from raftstorm.harness import plugins
from raftstorm.harness.run.config.backends import BACKEND_CAPABILITIES, available_capabilities
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.selection import ALL, resolve_faults
from raftstorm.harness.session import lacking

if TYPE_CHECKING:
    from raftstorm.harness.cluster.hosts.inventory import Inventory


class Limitation(NamedTuple):
    """Why something cannot be done in this experiment, though it can in others like it: the two ends of a sentence."""

    who: str
    why: str


def find_limitations(experiment: Experiment, inventory: Inventory | None = None) -> dict[str, Limitation]:
    """By what cannot be done: fields of harness.cluster.Capabilities. `inventory`: the hosts that its nodes are on, if
    they are on some."""
    of_system = lacking(plugins.load("system", experiment.system))
    lacks = {needs: Limitation(f"--system {experiment.system}", why) for needs, why in of_system.items()}
    if not_root := missing_root_reason(inventory):
        why = f"packet filters take root, and {not_root}"
        lacks |= dict.fromkeys(("network", "packets"), Limitation("--cluster ssh", why))
    if experiment.drifts:
        why = "the wall clock of a server runs with its monotonic clock, and cannot be set beside"
        lacks["clocks"] = Limitation("A run with --drift", why)
    return lacks


def missing_root_reason(inventory: Inventory | None) -> str:
    """Which host is not controlled as root, in words; nothing where all are."""
    names = [host.name for host in inventory.hosts if not host.as_root] if inventory else []
    return f"{names[0]} is given neither the user root nor become = 'sudo'" if names else ""


def skipped_faults(experiment: Experiment) -> tuple[str, ...]:
    """Kinds that an experiment with all that can be done here does not have, since this machine lacks what they
    need."""
    if experiment.nemesis != resolve_faults([ALL], experiment.cluster, find_limitations(experiment)):
        return ()
    missing = set(BACKEND_CAPABILITIES[experiment.cluster]) - set(available_capabilities(experiment.cluster))
    return tuple(name for name in plugins.names("fault") if plugins.load("fault", name).needs in missing)
