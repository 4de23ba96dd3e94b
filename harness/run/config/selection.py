"""Which workloads and kinds of fault a run has, from what was asked for: names, and words such as "all"."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.config.backends import available_capabilities
from raftstorm.harness.session import among_all
from raftstorm.harness.system import traits

ALL: Final = "all"
NONE: Final = "none"
USUAL: Final = "usual"
"""What a run has that is not told: short runs have room for few kinds, and these find most."""
OPT_IN_FAULTS: Final = ("replace",)
"""Kinds that are not among all: a node is replaced while every other one is well, which is seldom so where all kinds of
fault come together, and a kind that never takes effect makes a run unknown. Nor are those that need a shell: their
commands are made for one system."""
DEFAULT_FAULTS: Final = ("partition", "kill", "pause", "clock")


def default_workloads(system: object) -> tuple[str, ...]:
    """Those that a system has of its own where none are asked for; usually none."""
    return tuple(traits(plugins.load("system", system)).workloads) if isinstance(system, str) else ()


def resolve_workloads(asked: Sequence[str], system: str = "raft") -> tuple[str, ...]:
    """Workloads; "all" is every one that the system can run, but those that are to be asked for by name. Raises
    BadInput with the nearest name."""
    known = plugins.names("workload")
    if not asked:
        raise BadInput(f"No workload is named: there are {', '.join(known)}.")
    if list(asked) == [ALL]:
        return tuple(
            name for name in known if among_all(plugins.load("workload", name), plugins.load("system", system))
        )
    if ALL in asked:
        raise BadInput(f"--workload takes {ALL!r} or workloads, not both: {', '.join(known)}.")
    for name in asked:
        if name not in known:
            raise plugins.unknown("workload", name, [*known, ALL])
    if len(set(asked)) < len(asked):
        raise BadInput("A workload is named twice: name each once.")
    return tuple(asked)


def resolve_faults(asked: Sequence[str], cluster: str = "docker", lacks: Collection[str] = ()) -> tuple[str, ...]:
    """Kinds of fault; "all" is every kind that the cluster can do (but what needs one that `lacks` names, and those of
    `OPT_IN_FAULTS`), "usual" a few of these (simulated runs, which draw some of all by themselves, have all), "none" no
    kind. Raises BadInput with the nearest name."""
    known = plugins.names("fault")
    words = (ALL, USUAL, NONE)
    if len(asked) > 1 and set(asked) & set(words):
        raise BadInput(f"--nemesis takes one of {', '.join(words)}, or kinds of fault: {', '.join(known)}.")
    if list(asked) == [NONE]:
        return ()
    if list(asked) in ([ALL], [USUAL]):
        able = set(available_capabilities(cluster)) - set(lacks)
        every = [name for name in known if name not in OPT_IN_FAULTS and plugins.load("fault", name).needs != "shell"]
        wanted = DEFAULT_FAULTS if list(asked) == [USUAL] and cluster != "sim" else every
        return tuple(name for name in known if name in wanted and plugins.load("fault", name).needs in able)
    for name in asked:
        if name not in known:
            raise plugins.unknown("fault", name, [*known, *words])
    return tuple(dict.fromkeys(asked))
