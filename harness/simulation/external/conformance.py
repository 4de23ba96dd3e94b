"""Tests an adapter: its handshake, one short run for each declared feature, and its determinism."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from functools import cache, partial
from itertools import zip_longest
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.raft.catalog import INVARIANTS, not_applicable
from raftstorm.harness.nemesis import load_kinds
from raftstorm.harness.options.experiment import Experiment, to_flags
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.plugins.fault import any_declares
from raftstorm.harness.simulation.external.implementation import ExternalImplementation
from raftstorm.harness.simulation.external.process import AdapterError, AdapterProcess, excerpt
from raftstorm.harness.simulation.interface import COMMAND, CONFIGURATION
from raftstorm.harness.simulation.simulate import Simulation

Transcript = list[tuple[bytes, bytes]]
SEEDS: Final = range(1, 9)
"""A case tries further seeds until the feature has really been exercised."""


class Check(NamedTuple):
    name: str
    ok: bool
    detail: str


class _Trial(NamedTuple):
    transcript: Transcript
    problem: str
    counts: dict[str, int]


_CASES: Final = (  # the event to count, the feature that it needs, and the faults that provoke it
    ("commits", "", ()),
    ("reads", "", ()),
    ("restarts", "", ("kill", "power")),
    ("snapshot installs", "snapshots", ("partition",)),
    ("membership changes", "membership", ("membership",)),
    ("leadership transfers", "transfer", ("membership",)),
)


def check_adapter(command: str) -> Iterator[Check]:
    """Yields the result of each check as it completes."""
    try:
        with closing(AdapterProcess(command)) as process:
            hello = process.hello
    except AdapterError as error:
        yield Check("handshake", False, str(error))
        return
    applicable = len(INVARIANTS) - len(not_applicable(hello.features))
    yield Check("handshake", True, f"{excerpt(hello.name)}; {applicable} of {len(INVARIANTS)} invariants apply")
    run = cache(partial(_run, command))
    for event, feature, faults in _CASES:
        if feature and feature not in hello.features:
            continue
        trials = (run(faults, seed) for seed in SEEDS)
        trial = next((trial for trial in trials if trial.problem or trial.counts[event]), None)
        if trial is None:
            yield Check(event, False, f"none in {len(SEEDS)} runs")
        elif trial.problem:
            yield Check(event, False, trial.problem)
            break  # later cases would repeat the same problem
        else:
            yield Check(event, True, f"{trial.counts[event]} observed, no violation")
    yield compare(run(("kill", "power"), 1).transcript, _run(command, ("kill", "power"), 1).transcript)


def _run(command: str, faults: tuple[str, ...], seed: int) -> _Trial:
    experiment = Experiment(
        cluster="sim",
        node_command=command,
        seed=seed,
        nodes=3,
        call_timeout=0.3,
        workload=("register",),
        nemesis=faults,
        nemesis_interval=2.0,
        time_limit=10.0 if faults else 2.0,
        rate=80.0 if any_declares(load_kinds(faults).values(), Effect.CUTS_LINKS) else 20.0,
    )
    plan = create_plan(experiment)
    transcript: Transcript = []
    try:
        implementation = ExternalImplementation(AdapterProcess(command, transcript), plan.node_names)
        simulation = Simulation(plan, implementation=implementation)
        result = simulation.run()
    except AdapterError as error:
        return _Trial(transcript, str(error), {})
    if result.findings:
        rerun = shlex.join(["raftstorm", "run", *to_flags(experiment)])
        return _Trial(transcript, f"{result.findings[0].text}\n  reproduce: {rerun}", {})
    safety = simulation.cluster.safety
    bootstrapped = int("bootstrap_entry" in implementation.features)
    kinds = Counter(committed.entry.kind for committed in safety.committed[bootstrapped:])
    completed = [event for event in map(msgspec.json.decode, result.history) if event["type"] == "ok"]
    counts = {
        "commits": kinds[COMMAND],
        "reads": sum(event["f"] == "read" for event in completed),
        "restarts": sum(machine.pid - 1 for machine in simulation.cluster.machines.values()),
        "snapshot installs": safety.installed,
        "membership changes": kinds[CONFIGURATION],
        "leadership transfers": sum(
            Effect.CHANGES_MEMBERSHIP in event.get("effects", ()) and "leader" in event.get("evidence", ())
            for event in completed
        ),
    }
    return _Trial(transcript, "", counts)


def compare(first: Transcript, second: Transcript) -> Check:
    """Compares two runs of one seed and shows the first step at which they differ."""
    for step, (one, other) in enumerate(zip_longest(first, second, fillvalue=(b"", b"(no response)")), 1):
        if one != other:
            offset = next((i for i, (a, b) in enumerate(zip_longest(one[1], other[1])) if a != b), 0)
            start = max(offset - 200, 0)
            lines = {"request:   ": one[0] or other[0], "first run: ": one[1][start:], "second run:": other[1][start:]}
            shown = "".join(
                f"\n  {label} {excerpt(line.decode(errors='replace').strip())}" for label, line in lines.items()
            )
            hint = "Set the library's election timeout from each `tick`, and avoid clocks and hash-map order."
            return Check("determinism", False, f"two runs of one seed differ at step {step}{shown}\n  {hint}")
    return Check("determinism", bool(first), f"two runs of one seed agree in all {len(first):,} steps")
