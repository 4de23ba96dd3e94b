"""The formats of a run directory."""

from __future__ import annotations

from typing import Any, Final

from raftstorm.results.storage.migration.chain import apply_steps
from raftstorm.results.storage.migration.options import rename_options


def _to_format_1(run: dict[str, Any]) -> dict[str, Any]:
    """Format 1 only added its number."""
    return run


def _to_format_2(run: dict[str, Any]) -> dict[str, Any]:
    run = dict(run)
    if isinstance(run.get("options"), dict):
        run["options"] = rename_options(run["options"])
    simulation = run.get("simulation")
    if isinstance(simulation, dict) and isinstance(simulation.get("asked"), dict):
        run["simulation"] = simulation | {"asked": rename_options(simulation["asked"])}
    return run


_STEPS: Final = (_to_format_1, _to_format_2)
FORMAT: Final = len(_STEPS)


def migrate_run(run: dict[str, Any]) -> dict[str, Any]:
    """Converts the object in run.json."""
    return apply_steps(_STEPS, run, run.get("format")) | {"format": FORMAT}
