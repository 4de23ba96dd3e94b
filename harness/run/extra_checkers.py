"""Checkers that users add to a run, whatever its workloads: `--checker NAME`, found by the entry point group
`raftstorm.checkers`.

They judge the run in addition to its other checkers, and see everything that it left behind, with the operations of all
workloads.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from raftstorm.checkers.checker import Checker
from raftstorm.harness import plugins
from raftstorm.harness.run.config.experiment import Experiment


def own_checkers(experiment: Experiment) -> list[Checker]:
    """Raises BadInput, with the nearest name, if there is no checker of a name."""
    return [plugins.load("checker", name) for name in experiment.checker]


def with_checkers(experiment: Experiment, names: Sequence[str]) -> Experiment:
    """The same experiment, also judged by these checkers."""
    return msgspec.structs.replace(experiment, checker=tuple(dict.fromkeys([*experiment.checker, *names])))
