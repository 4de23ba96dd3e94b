"""Checks a stored run of a user's system without importing that system.

A run directory may come from another user, so the file or module that run.json names is never executed. Instead,
run.json records the few facts about the system that checking needs. The same goes for the run's own
workloads and checkers: stand-ins report that they were not checked.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple, TypeGuard

import msgspec

from raftstorm.checkers.checker import Budget, Checker, Recording
from raftstorm.checkers.history import Operation
from raftstorm.checkers.servers.node_logs import PATTERNS, NodeLogs
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.plugins.workload import Workload, WorkloadOptions
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.untrusted_values import plain

NOT_IMPORTED: Final = "not_imported"
"""Marks the details of a stand-in's result."""


class _MissingChecker(NamedTuple):
    name: str
    flags: str

    def check(self, recording: Recording, budget: Budget) -> Result:
        reason = f"not checked, because a stored run's own files are only imported if you name them: add {self.flags}"
        return Result(checker=self.name, verdict=Verdict.UNKNOWN, reason=reason, details={NOT_IMPORTED: True})


class _MissingWorkload(NamedTuple):
    """Owns the operations that none of the `others` does."""

    name: str
    flags: str
    others: Sequence[Workload]

    def owns(self, operation: Operation) -> bool:
        return not any(other.owns(operation) for other in self.others)

    def checkers(self, options: WorkloadOptions) -> Sequence[Checker]:
        return [_MissingChecker("checks", self.flags)]


class RecordedSystem(msgspec.Struct):
    """The `system` member of run.json. It has each of the `Traits` from which a workload's options follow."""

    name: str
    at_least_once: bool
    omitted_operations: list[str]
    checks_logs: bool
    own_checkers: list[str]
    failure_log_patterns: tuple[str, ...] = ()
    ignored_log_patterns: tuple[str, ...] = ()
    strict_logs: bool = False
    broker_operations: tuple[str, ...] = ()
    implements_raft: bool = False
    isolation: str | None = None
    idempotent: bool = False
    watches_changes: bool = False
    renews_leases: bool = False
    max_value_bytes: int = 0

    def checkers(self) -> Sequence[Checker]:
        failures, ignored = self.failure_log_patterns, self.ignored_log_patterns
        logs = NodeLogs(failure_patterns=failures, ignored_patterns=ignored, strict=self.strict_logs)
        return [logs] if self.checks_logs else []

    def as_system(self) -> RecordedSystem:
        return self


def record_system(system: System) -> Any:
    declared, checkers = traits(system), [*system.checkers(), *plugins.contributed(system, "checker")]
    logs = next(filter(_is_storable, checkers), None)
    own = [checker.name for checker in checkers if checker is not logs]
    recorded = RecordedSystem(system.name, declared.at_least_once, list(declared.omitted_operations), bool(logs), own)
    recorded.broker_operations = tuple(declared.broker_operations)
    recorded.implements_raft, recorded.isolation = declared.implements_raft, declared.isolation
    recorded.idempotent, recorded.max_value_bytes = bool(declared.idempotent), int(declared.max_value_bytes)
    recorded.watches_changes, recorded.renews_leases = bool(declared.watches_changes), bool(declared.renews_leases)
    if logs is not None:
        recorded.failure_log_patterns = tuple(logs.failure_patterns)
        recorded.ignored_log_patterns = tuple(logs.ignored_patterns)
        recorded.strict_logs = logs.strict
    return msgspec.to_builtins(recorded)


def _is_storable(checker: Checker) -> TypeGuard[NodeLogs]:
    return type(checker) is NodeLogs and (checker.name, checker.patterns) == (NodeLogs.name, PATTERNS)


def with_recorded_system(experiment: Experiment, run: RunInfo) -> Experiment:
    """Replaces the system and the plug-ins that this process has not loaded with stand-ins. Raises BadInput."""
    flags = [f"--plugin {_quote(each)}" for each in experiment.plugin if not plugins.is_available(each)]
    experiment = msgspec.structs.replace(experiment, plugin=tuple(filter(plugins.is_available, experiment.plugin)))
    if not plugins.is_available(experiment.system):
        flags.insert(0, f"--system {_quote(experiment.system)}")
        if (described := run.content.get("system")) is None:  # a simulated run does not describe its system
            raise BadInput(f"A stored run's own files are only imported if you name them: add {' '.join(flags)}.")
        try:
            recorded = msgspec.convert(described, RecordedSystem)
        except msgspec.ValidationError as error:
            raise BadInput(f"run.json does not describe the run's system: {error}.") from error
        checkers = tuple(dict.fromkeys([*recorded.own_checkers, *experiment.checker]))
        system = plugins.register_system(recorded)
        experiment = msgspec.structs.replace(experiment, system=system, param=(), checker=checkers)
    experiment.select_system()
    if flags:
        experiment = msgspec.structs.replace(
            experiment, plugin=(*experiment.plugin, *_stand_ins(experiment, " ".join(flags)))
        )
        experiment.select_system()
    return experiment


def _stand_ins(experiment: Experiment, flags: str) -> Iterator[str]:
    workloads, checkers = plugins.names("workload"), plugins.names("checker")
    others = [plugins.load("workload", name) for name in experiment.workload if name in workloads]
    for name in experiment.workload:
        if name not in workloads:
            yield plugins.register_plugin("workload", _MissingWorkload(name, flags, others))
    for name in experiment.checker:
        if name not in checkers:
            yield plugins.register_plugin("checker", _MissingChecker(name, flags))


def _quote(location: str) -> str:
    return shlex.quote(plain(location, 500))
