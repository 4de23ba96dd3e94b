"""Short simulated runs with scripted triggers."""

from __future__ import annotations

from typing import Any

import msgspec

from raftstorm.harness.nemesis.program import Span
from raftstorm.harness.options.plan import Plan, create_plan
from raftstorm.harness.run.planning import build_experiment
from raftstorm.harness.schedules import from_timetable
from raftstorm.harness.simulation.simulate import Simulated
from tests.spans import span

OPTIONS = {"cluster": "sim", "nodes": 3, "time-limit": 4.0, "rate": 40.0, "workload": "register", "swarm": False}


def step(on: str, do: str, seconds: float = 0.1, **fields: Any) -> dict[str, Any]:
    return {"on": on, "do": do, "for": seconds, **fields}


def trigger(*steps: dict[str, Any], at_s: float = 0.5, until_s: float = 4.0) -> Span:
    return span(at_s, until_s, "trigger", exact={"steps": list(steps)})


def plan(*faults: Span, **options: Any) -> Plan:
    named = {name.replace("_", "-"): value for name, value in options.items()}
    return create_plan(build_experiment(OPTIONS, {"seed": 1}, named), from_timetable(faults) if faults else None)


def fired_steps(simulated: Simulated) -> list[dict[str, Any]]:
    """Returns the evidence of every step that fired, in the order in which their faults ended."""
    events = map(msgspec.json.decode, simulated.history)
    ends = [e for e in events if e["f"] == "trigger" and e["type"] == "ok" and e["value"]["action"] == "end"]
    return [fired for end in ends for fired in end["evidence"]["steps"]]
