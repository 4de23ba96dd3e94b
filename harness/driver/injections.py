"""Follows the faults of random episodes, so that a run can store its program with the targets that it hit."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from raftstorm.checkers.cluster.tolerance import LEADER_VARIANTS
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.fault_event import Action, FaultEvent
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.fault_arguments import role_of
from raftstorm.harness.nemesis.fault_lifecycle import LATE_FAULT_DURATION_S
from raftstorm.harness.nemesis.program import Episode, Sleep, Until
from raftstorm.harness.nemesis.targets import ALL
from raftstorm.harness.plugins.fault import IN_ROLE
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.episodes import START_S, completed
from raftstorm.harness.schedules.from_history import targets_of


class Injections:
    """It must `observe` the events of the nemesis. All its dictionaries are keyed by the id of a fault."""

    def __init__(self, monitor: Monitor, replicas: Sequence[str]) -> None:
        self._monitor = monitor
        self._replicas = replicas
        self._kinds: dict[str, str] = {}
        """In the order in which the faults were requested."""
        self._roles: dict[str, Mapping[str, str]] = {}
        """The role of each node when the fault was requested."""
        self._variants: dict[str, str] = {}
        self._targets: dict[str, Mapping[str, Any]] = {}

    def observe(self, event: Event) -> None:
        fault = FaultEvent.of(event)
        if fault.action is Action.BEGIN and fault.type is EventType.INVOKE:
            self._kinds.setdefault(fault.fault, fault.kind)
            self._roles[fault.fault] = self._current_roles()
        elif fault.confirms_injection and (targets := targets_of(fault, self._roles.get(fault.fault, {}))):
            self._targets[fault.fault] = targets
            self._variants[fault.fault] = fault.variant

    def _current_roles(self) -> dict[str, str]:
        """Nodes keep their names unless there is exactly one leader."""
        claims = list(self._monitor.claims())
        if len(claims) != 1:
            return {}
        [(group, leader)] = claims
        if group or leader not in self._replicas:
            return {}
        return {node: role_of(node, leader, self._replicas) for node in self._replicas}

    def as_script(self, played: Sequence[Episode], ready: Until) -> Script | None:
        """Returns None if its faults would not have the ids that they have in the history. A replay then follows that.

        After the episodes, a run tries each kind that is still missing. Each such fault becomes an episode."""
        episodes = list(played)
        planned = sum(len(episode.faults) for episode in episodes)
        for fault_id, kind in list(self._kinds.items())[planned:]:
            if fault_id not in self._targets:
                return None
            extra = (Inject(kind, id=fault_id, exact=self._targets[fault_id]), Sleep(LATE_FAULT_DURATION_S))
            episodes.append(completed(Episode(f"inject {kind}", extra), ready))
        script = Script((Sleep(START_S), *episodes)).map_faults(self._with_targets)
        numbered = [(fault.id, fault.kind) for fault in script.numbered().faults]
        return script if list(self._kinds.items()) == numbered[: len(self._kinds)] else None

    def _with_targets(self, fault: Inject) -> Inject:
        """A variant such as "isolate-leader" says all about its targets, and finds them even in a sharded system."""
        if fault.exact is not None or fault.id not in self._targets:
            return fault
        variant = self._variants[fault.id]
        if variant.partition(IN_ROLE)[0] in (*LEADER_VARIANTS, ALL):
            return replace(fault, variant=variant)
        return replace(fault, variant=None, exact=self._targets[fault.id])
