"""Triggers: short chains of faults that each begin at a protocol event.

A fault at a random time rarely falls into the millisecond between a vote and its sync, and two almost never do. A chain
waits for such a moment, acts, and waits for the next. Events, actions and targets are combined at random; no chain is
designed for a particular bug. On real nodes, node_trigger.py runs the steps that a schedule gives.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final, cast

import msgspec

from raftstorm.checkers.coverage.fault_coverage import OPTIONAL
from raftstorm.checkers.errors import describe_validation_error
from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.checkers.raft.catalog import APPLICATION
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import STEPS, check_names
from raftstorm.harness.plugins.fault import ClusterView, FaultKind, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, TriggerChain, Triggers
from raftstorm.harness.plugins.node.trigger_steps import (
    ACTIONS,
    CALL_ACTIONS,
    CHAIN_EVENTS,
    DISK_CALLS,
    DISK_PREFIX,
    EVENTS,
    FOCUS_ACTIONS,
    LOG_PREFIX,
    MEMBERSHIP_ACTIONS,
    MESSAGE_ACTIONS,
    MESSAGE_EVENTS,
    MESSAGE_KINDS,
    NODE_EVENTS,
    NODE_FILTERS,
    PROTOCOLS,
    TARGETS,
    TriggerStep,
)

WEIGHTS: Final = {
    "drop": 3, "hold": 3, "duplicate": 1, "replay": 5, "kill": 2, "power": 2, "pause": 3, "slow-disk": 1, "isolate": 4,
    "transfer": 2, "remove": 1, "demote": 1, "reconfigure": 2, "replace": 1,
}  # fmt: skip
_FEATURES: Final = {**dict.fromkeys(MEMBERSHIP_ACTIONS, "membership"), "transfer": "transfer", "replace": APPLICATION}
CHAIN_S: Final = 4.0
"""The time that a random chain gets: enough for two elections."""
RANDOM_TIMEOUT_S: Final = 1.0
"""How long a random chain waits for its first event before another one is chosen."""
EXACT_TIMEOUT_S: Final = 10.0
DURATIONS_S: Final = ((0.002, 0.03), (0.05, 0.4), (0.6, 2.2), (0.6, 2.2))
"""About one round trip, a few heartbeats, and more than an election."""
REPLAY_DURATIONS_S: Final = ((1.0, 3.0),)
DELAYS_S: Final = ((0.0, 0.0), (0.0, 0.0), (0.0, 0.005), (0.01, 0.3))
AGES_S: Final = ((0.05, 0.5), (0.5, 2.0), (2.0, 8.0))

Table = dict[str, Any]
"""A step as it appears in schedules and histories."""


@dataclass
class Chain:
    steps: tuple[TriggerStep, ...]
    timeout_s: float
    optional: bool = False
    running: TriggerChain | None = None

    @property
    def targets(self) -> tuple[str, ...]:
        """The nodes that have been hit so far."""
        return () if self.running is None else self.running.targets

    @property
    def held(self) -> tuple[str, ...]:
        return () if self.running is None else self.running.held

    def describe(self) -> Mapping[str, Any]:
        return {STEPS: _to_tables(self.steps), **({OPTIONAL: True} if self.optional else {})}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        self.running = cast(Triggers, require(capabilities.triggers)).arm(fault, self.steps)
        return await self.running.wait_first_step(self.timeout_s)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return Evidence(effective=True) if self.running is None else await self.running.stop()


@dataclass(frozen=True)
class TriggerFault:
    name: str = "trigger"
    needs: str = "triggers"
    exclusive: bool = False
    effects: Effects = frozenset({Effect.RESTARTS_PROCESS, Effect.CHANGES_MEMBERSHIP})

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        """The variants, each named after the action of the trigger's first step."""
        return {
            action: Variant(weight, min_duration_s=CHAIN_S, feature=_FEATURES.get(action))
            for action, weight in WEIGHTS.items()
        }

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Chain:
        later = rng.choices(list(WEIGHTS), list(WEIGHTS.values()), k=rng.randint(1, 2))
        steps = (
            random_step(rng, action, view.nodes, first=not number) for number, action in enumerate([variant, *later])
        )
        return Chain(tuple(steps), RANDOM_TIMEOUT_S)

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> Chain:
        """Builds a scripted trigger fault from `steps`, a list of tables with the fields of `TriggerStep`."""
        check_names(details, [STEPS, OPTIONAL], "a trigger")
        steps, optional = parse_steps(details), details.get(OPTIONAL, False)
        if not isinstance(optional, bool):
            raise BadInput(f"'optional' takes true or false, not {optional!r}")
        if not steps:
            raise BadInput("'steps' takes at least one step")
        for step in steps:
            _check_step(step, view)
        if _depends_on_previous(steps[0]):
            raise BadInput("the first step has no previous step to refer to")
        return Chain(steps, EXACT_TIMEOUT_S, optional)

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return {STEPS: list(value[STEPS])}


def parse_steps(details: Mapping[str, Any]) -> tuple[TriggerStep, ...]:
    """Returns the steps in the details of a trigger. Raises BadInput."""
    try:
        return msgspec.convert(details.get(STEPS, ()), tuple[TriggerStep, ...])
    except msgspec.ValidationError as error:
        raise BadInput(f"'steps' is invalid: {describe_validation_error(error)}") from error


def is_triggered(kind: FaultKind) -> bool:
    """Returns whether such a fault is a chain of steps that wait for protocol events."""
    return kind.needs == FAULT.needs


def simpler_steps(tables: Sequence[Table]) -> Iterator[list[Table]]:
    """Yields simpler valid chains of steps for shrinking: first with one step removed, then with one optional field
    removed."""
    for position in reversed(range(len(tables))):
        rest = [*tables[:position], *tables[position + 1 :]]
        if rest and not _depends_on_previous(msgspec.convert(rest[0], TriggerStep)):
            yield rest
    for position, table in enumerate(tables):
        for name in ("skip", "after", "node"):
            if name in table:
                simpler = {key: value for key, value in table.items() if key != name}
                yield [*tables[:position], simpler, *tables[position + 1 :]]


def restrict_steps(tables: Sequence[Table], names: Mapping[str, str]) -> list[Table]:
    """Renames the nodes in a chain of steps, and truncates it at the first step that refers to a node missing from
    `names`."""
    known = {word: word for word in (*NODE_FILTERS, *TARGETS)} | dict(names)
    steps = []
    for step in msgspec.convert(tables, list[TriggerStep]):
        voters, learners = (
            tuple(names[name] for name in group if name in names) for group in (step.voters, step.learners)
        )
        if step.node not in known or step.target not in known or (step.voters and not voters):
            break
        nodes = {"node": known[step.node], "target": known[step.target], "voters": voters, "learners": learners}
        steps.append(msgspec.structs.replace(step, **nodes))
    return _to_tables(steps)


def _to_tables(steps: Sequence[TriggerStep]) -> list[Table]:
    return msgspec.json.decode(msgspec.json.encode(steps), type=list[Table])


def _depends_on_previous(step: TriggerStep) -> bool:
    return step.on in CHAIN_EVENTS or "same" in (step.node, step.target)


def _check_step(step: TriggerStep, view: ClusterView) -> None:
    _check_event(step)
    nodes = view.nodes
    faults = [name for name in plugins.names("fault") if name != FAULT.name]
    fields = [
        ("do", step.do, tuple(dict.fromkeys((*ACTIONS, *FOCUS_ACTIONS, *CALL_ACTIONS, *faults)))),
        ("node", step.node, tuple(dict.fromkeys((*NODE_FILTERS, *nodes, *view.tiers)))),
        ("target", step.target, (*TARGETS, *nodes)),
        *([] if step.only is None else [("only", step.only, MESSAGE_KINDS)]),
        *(("voters", name, nodes) for name in step.voters),
        *(("learners", name, nodes) for name in step.learners),
    ]
    for name, value, allowed in fields:
        check_names({value: None}, allowed, f"{name!r} of a step")
    if (step.do == "reconfigure") != bool(step.voters) or (step.learners and not step.voters):
        raise BadInput("'reconfigure' needs 'voters', and no other action takes 'voters' or 'learners'")
    if step.do not in MESSAGE_ACTIONS and (step.only or step.direction != "in"):
        raise BadInput(f"'only' and 'direction' apply to {', '.join(MESSAGE_ACTIONS)}")


def _check_event(step: TriggerStep) -> None:
    if step.pattern:
        try:
            re.compile(step.pattern)
        except re.error as error:
            raise BadInput(f"{step.pattern!r} is not a regular expression: {error}") from error
    elif step.disk_call is None:
        others = (f"{LOG_PREFIX}PATTERN", f"{DISK_PREFIX}CALL PATH")
        check_names({step.on: None}, (*EVENTS, *PROTOCOLS, *others), "'on' of a step")
    elif (call := step.disk_call[0]) is not None:
        check_names({call: None}, DISK_CALLS, "the call of a disk event")
    if step.disk_call is None and (step.points or step.other_than):
        raise BadInput(f"'points' and 'other_than' apply to disk events, not to {step.on!r}")
    if step.target == "peer" and step.on not in MESSAGE_EVENTS:
        raise BadInput(f"the event {step.on!r} has no peer")
    if step.on in CHAIN_EVENTS and (step.node != "any" or step.skip):
        raise BadInput(f"the event {step.on!r} takes no 'node' or 'skip'")


def random_step(rng: Random, action: str, nodes: Sequence[str], *, first: bool) -> TriggerStep:
    event = rng.choice(rng.choice((MESSAGE_EVENTS, NODE_EVENTS, *(() if first else (CHAIN_EVENTS, CHAIN_EVENTS)))))
    targets = ["node"] * 3 + ["leader"] * 2 + ["others"]
    if event in MESSAGE_EVENTS:
        targets += ["peer"] * 2
    fields: dict[str, Any] = {}
    durations_s: Sequence[tuple[float, float]] = DURATIONS_S
    if event not in CHAIN_EVENTS:
        if not first:
            targets += ["same"] * 2
        fields |= {"node": rng.choice(("any", "any", "any", "leader" if first else "same"))}
        fields |= {"skip": rng.choice((0, 0, 0, 1, 2))}
    if action in MESSAGE_ACTIONS:
        kind = event.partition(" ")[2] or rng.choice(MESSAGE_KINDS)
        fields |= {"only": rng.choice((None, None, kind)), "direction": rng.choice(("in", "out"))}
        targets.append("all")
    if action == "replay":
        # Old messages do not stop the cluster, so a replay can be broad and long enough to overlap other faults.
        fields |= {"age_s": random_seconds(rng, AGES_S), "direction": "in"}
        targets, durations_s = [*targets, *["all"] * len(targets)], REPLAY_DURATIONS_S
    if action == "reconfigure":
        shuffled, voters = rng.sample(nodes, len(nodes)), rng.randint(1, len(nodes))
        learners = shuffled[voters : voters + rng.randint(0, 2)]
        fields |= {"voters": tuple(sorted(shuffled[:voters])), "learners": tuple(sorted(learners))}
        targets = ["node"]
    if action == "transfer":
        targets = list(nodes)
    return TriggerStep(
        on=event,
        delay_s=random_seconds(rng, DELAYS_S),
        do=action,
        target=rng.choice(targets),
        duration_s=random_seconds(rng, durations_s),
        **fields,
    )


def random_seconds(rng: Random, ranges: Sequence[tuple[float, float]]) -> float:
    return round(rng.uniform(*rng.choice(ranges)), 4)


FAULT: Final = TriggerFault()
