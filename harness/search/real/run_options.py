"""Chooses the options of a run on real nodes, other than its faults (swarm testing: Groce and others, 2012).

Server settings and the load are drawn at random, or cycle with the run's `number`. A run has few workloads, so that
each gets enough of the load, and the least used workloads are next.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from random import Random
from typing import Any, Final, TypeVar

from raftstorm.checkers.cluster.roles import Has
from raftstorm.checkers.cold_data import COLD_DATA
from raftstorm.checkers.faults.effects import CRASHES
from raftstorm.harness import plugins
from raftstorm.harness.driver.coordinator import LEADER_AFTER_HEAL_S
from raftstorm.harness.episodes.context import LIGHT_RATE, TRICKLE_RATE, Background, RunContext
from raftstorm.harness.episodes.space import SearchSpace, effects_of_kind
from raftstorm.harness.episodes.timing import Timing
from raftstorm.harness.nemesis.program import Episode
from raftstorm.harness.options.load_shapes import BURSTS, DELETES, GROUPS, REREADS, supported_load_shapes
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.search.real.avoidance import workload_label
from raftstorm.results.bugs.finished_run import FinishedRun

T = TypeVar("T")

LOAD: Final[Mapping[str, Sequence[Any]]] = {
    "concurrency": ("3n", "4n"),
    "rate": (300.0, 300.0, 400.0),
    "keys": (2, 2, 5, 10),
}
MIN_RATE: Final = 60.0
# Successive runs take their values from these cycles, whose lengths have no common factor.
NODES: Final = (3, 3, 3, 3, 3, 3, 5)
SYNC_DELAYS_S: Final = (0.005, 0.005, 0.01, 0.0, 0.005)
"""Slow syncs widen the time between a commit and its application."""
OPS_PER_KEY: Final = (100, 30, 300, 30)
"""Short-lived keys are checked more strictly: each indeterminate write to a key leaves more values possible for it."""
TIMEOUT_FACTORS: Final = (3, 1, 3)
"""A short timeout frees the clients of an absent node. A long one lets them see how it responds on its return."""
CHANGED_SHARES: Final = (1, 1, 1, 1, 1, 0.5, 1, 1, 1, 0.5, 1, 1, 0)
"""A run changes this share of the parameters. A small threshold can hide a bug too: a snapshot from the leader repairs
a replica that has diverged."""
BACKGROUNDS: Final = (
    Background(),
    Background(LIGHT_RATE),
    Background(),
    Background(TRICKLE_RATE),
    Background(LIGHT_RATE, has_latency=True),
    Background(LIGHT_RATE, is_idle=True),
    Background(LIGHT_RATE),
    Background(TRICKLE_RATE, has_latency=True),
    Background(LIGHT_RATE),
    Background(TRICKLE_RATE),
    Background(LIGHT_RATE, is_idle=True, has_latency=True),
)
SURVEY_BACKGROUND: Final = Background(MIN_RATE)
"""The survey measures gaps between writes, so it needs a steady load on fast links."""
LATENCY_SHARES: Final = (1.0, 0.25, 0.0)
"""After each run that latency has kept from serving, later runs get the next share of it."""
USUAL_SHAPES: Final = (REREADS, DELETES)
"""These load shapes only add operations, so they hide nothing. A run has at most one extra shape."""
IN_GROUPS: Final = (True, True, True, False)
"""Requests that arrive together overlap, and cost less. Even spacing suits a fault whose effect is brief."""
NO_EXTRA_SHAPE: Final = "no extra shape"
WORKLOADS_PER_RUN: Final = 3
QUICK_FAILOVER_S: Final = 2.0
"""A system that fails over this fast is restarted at the end of every run, and a slower one less often. That shows what
its nodes have stored, and another of them may lead."""
BUSY_LATENCY_S: Final = 0.2
"""With slower writes than this, the machine may be too busy for more nodes and clients."""
MIN_TIMEOUT_S: Final = 0.3
CHECK_TIMEOUT_S: Final = 10.0


def _in_turn(values: Sequence[T], number: int) -> T:
    return values[number % len(values)]


def choose_server_settings(space: SearchSpace, number: int, rng: Random) -> list[str]:
    """Returns the run's NAME=VALUE parameters: the first safe value of each, or random values of some."""
    share = _in_turn(CHANGED_SHARES, number)
    if share == 1:
        return [safe[0] for safe in space.settings.values()]
    return [rng.choice(safe) for safe in space.settings.values() if rng.random() < share]


def choose_load(space: SearchSpace, number: int, timing: Timing, rng: Random) -> dict[str, Any]:
    choices = {name: rng.choice(values) for name, values in LOAD.items()}
    # Requests beyond what the cluster serves only keep the harness from injecting its faults on time.
    useful_rate = min(choices["rate"], 2 * timing.served_per_s)
    choices["rate"] = max(MIN_RATE, round(useful_rate, -1))

    is_busy = timing.latency_s > BUSY_LATENCY_S
    if is_busy:
        choices["concurrency"] = "2n"
    if space.resizable:
        choices["nodes"] = min(NODES) if is_busy else _in_turn(NODES, number)
    if space.has_faulty_disks:
        choices["sync-delay"] = 0.0 if is_busy else _in_turn(SYNC_DELAYS_S, number)
    return choices


def choose_limits(space: SearchSpace, number: int, timing: Timing, rng: Random) -> dict[str, Any]:
    """A stated recovery limit is too short for --max-recovery, which includes the wait for requests that still hang."""
    declared = traits(space.plan.system)
    recovery = {"max-recovery": max(LEADER_AFTER_HEAL_S, declared.startup_timeout_s)}
    may_crash = space.is_durable and any(effects_of_kind(kind) & CRASHES for kind in space.kinds.values())
    return {
        "call-timeout": _call_timeout_s(timing, _in_turn(TIMEOUT_FACTORS, number)),
        "ops-per-key": _in_turn(OPS_PER_KEY, number),
        "final-restart": may_crash and rng.random() < QUICK_FAILOVER_S / timing.failover_s,
        **({} if declared.recovery_timeout_s else recovery),
        "check-timeout": CHECK_TIMEOUT_S,
    }


def choose_contention(turn: int) -> dict[str, Any]:
    """Returns the load of a run without faults. A transaction may wait for several others, so the timeout is long."""
    return {
        "rate": 0.0,
        "concurrency": _in_turn(("10", "6", "15"), turn),
        "keys": _in_turn((5, 3, 10, 2), turn),
        "ops-per-key": _in_turn((100, 30, 30, 300, 15), turn),
        "call-timeout": 10.0,
        "final-restart": False,
    }


def choose_maintenance(turn: int) -> dict[str, Any]:
    """Returns the load beside cold data: a few keys, each of which is updated throughout several rebuilds."""
    return {
        "rate": 0.0,
        "concurrency": "4",
        "keys": _in_turn((2, 2, 5), turn),
        "ops-per-key": 3000,
        "call-timeout": 10.0,
        "load-shape": [COLD_DATA],
    }


def _call_timeout_s(timing: Timing, factor: int) -> float:
    base_s = max(MIN_TIMEOUT_S, 4 * timing.latency_s, min(timing.failover_s, 3.0) * 0.4)
    return round(factor * base_s, 2)


def bearable_rate(context: RunContext, rate: float, finished: Sequence[FinishedRun]) -> float:
    """Lowers a rate to what the system can bear: half of any under which it was slow, and mostly served nothing."""
    hands_work_on = context.role.has(Has.DEPENDENCIES) or not context.role.has(Has.DATA)
    if hands_work_on and context.space.plan.experiment.read_mode == "eventual":
        rate = MIN_RATE  # a front end accepts far more than its workers can do
    for run in finished:
        if run.main_phase and run.main_phase.is_mostly_stalled and not (run.main_phase.has_latency or run.failures):
            is_slow = run.main_phase.latency_s is None or run.main_phase.latency_s > BUSY_LATENCY_S
            if is_slow and "rate" in run.choices:
                rate = min(rate, max(TRICKLE_RATE, run.choices["rate"] / 2))
    return rate


def choose_background(context: RunContext, number: int, finished: Sequence[FinishedRun]) -> Background:
    """Returns the load and the latency for all episodes of a run."""
    background = _in_turn(BACKGROUNDS, number)
    starved = sum(run.main_phase.has_latency and run.main_phase.is_mostly_stalled for run in finished if run.main_phase)
    share = LATENCY_SHARES[min(starved, len(LATENCY_SHARES) - 1)]
    may_slow_links = share > 0 and context.allows(Episode("latency", (context.latency,)))
    return background._replace(has_latency=background.has_latency and may_slow_links, latency_share=share)


def background_options(context: RunContext) -> dict[str, Any]:
    """Returns the options that a run's background overrides."""
    options = {}
    if context.background.is_limited:
        options["rate"] = context.background.rate
    if context.background.has_latency:  # a client that gives up early does not see what becomes of its request
        options["call-timeout"] = _call_timeout_s(context.timing, max(TIMEOUT_FACTORS))
    return options


class Usage:
    """How much each workload and load shape has run, above all with the `families` of the next run's episodes."""

    def __init__(self, families: set[str]) -> None:
        self._families = families
        self.scores: Counter[str] = Counter()
        self.covered_families: defaultdict[str, set[str]] = defaultdict(set)

    def add_run(self, choices: Mapping[str, Any], families: set[str]) -> None:
        common_families = self._families & families
        shapes = _extra_shapes(choices.get("load-shape", ())) or [NO_EXTRA_SHAPE]
        for name in (*choices.get("workload", ()), *shapes):
            self.scores[name] += 1 + len(common_families)
            self.covered_families[name] |= common_families


def _extra_shapes(shapes: Iterable[str]) -> list[str]:
    return [shape for shape in shapes if shape not in (*USUAL_SHAPES, GROUPS, COLD_DATA)]


def choose_load_shapes(
    context: RunContext, usage: Usage, *, is_steady: bool = False, in_groups: bool = False
) -> list[str]:
    """Returns the usual shapes, and the extra shape that has run with the fewest of this run's families."""
    supported = supported_load_shapes(context.space.plan.system)
    if is_steady or context.background.is_limited or context.background.is_idle:  # those backgrounds set the rate
        supported.remove(BURSTS)
    extras = [NO_EXTRA_SHAPE, *_extra_shapes(supported)]
    extra = min(extras, key=lambda shape: (len(usage.covered_families[shape]), usage.scores[shape]))
    return [shape for shape in supported if shape in (*USUAL_SHAPES, extra) or (shape == GROUPS and in_groups)]


def choose_workloads(context: RunContext, usage: Usage) -> list[str]:
    """Returns the least used workloads, from different groups of similar workloads if possible."""
    space = context.space
    pool = [name for name in space.workloads if workload_label(name) not in context.avoided] or space.workloads
    shuffled = context.rng.sample(pool, len(pool))
    groups = _group_by_operations(sorted(shuffled, key=lambda name: usage.scores[name]))
    groups.sort(key=lambda group: sum(usage.scores[name] for name in group))
    names = [group[0] for group in groups]
    for group in groups:
        names += group[1:]

    default = space.plan.experiment.workload[0]
    is_first_run = not usage.scores
    if is_first_run and default in names:  # a calibration needs the independent writes of the default workload
        names.remove(default)
        names.insert(0, default)
    return names[:WORKLOADS_PER_RUN]


def _group_by_operations(workloads: Iterable[str]) -> list[list[str]]:
    """Groups the workloads that need the same operations. A workload that declares none is in a group of its own."""
    groups: dict[object, list[str]] = {}
    for name in workloads:
        operations = tuple(getattr(plugins.load("workload", name), "needs", ()))
        groups.setdefault(operations or name, []).append(name)
    return list(groups.values())
