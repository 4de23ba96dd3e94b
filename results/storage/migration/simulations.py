"""What simulations stored up to release 0.15: the simulator's version, and the commands of live sessions.

Release 0.1 had another swarm, and never abandoned a lease. A seed of such a run is another run today. It still opens,
and its replay says that it differs from the recording.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

SIMULATOR_VERSION: Final = "simulator-version"
"""Release 0.1 did not store this option, and later ones took 1 for its simulator."""
_RENAMED_COMMANDS: Final = {
    ("drawn", "on"): ["random-faults", "on"],
    ("drawn", "off"): ["random-faults", "off"],
    ("run", "until", "answer"): ["run", "until", "response"],
    ("run", "until", "finding"): ["run", "until", "violation"],
}


def migrate_simulator_options(options: Mapping[str, Any], *, is_simulated: bool) -> dict[str, Any]:
    """Removes the simulator's version, and spells out that the first one had no final restart by default."""
    migrated = dict(options)
    version = migrated.pop(SIMULATOR_VERSION, 1)
    chose_restart = migrated.get("final-restart") is not None or migrated.get("final-power-loss")
    if is_simulated and version == 1 and not chose_restart:
        migrated["final-restart"] = False
    return migrated


def migrate_simulation(run: Mapping[str, Any], release: tuple[int, int]) -> dict[str, Any]:
    """Converts the object in run.json, of real nodes too, since they stored the simulator's version as well."""
    migrated = dict(run)
    options = run.get("options")
    if isinstance(options, dict):
        migrated["options"] = migrate_simulator_options(options, is_simulated=options.get("cluster") == "sim")
    if not isinstance(run.get("simulation"), dict):
        return migrated

    simulation = dict(run["simulation"])
    if isinstance(simulation.get("asked"), dict):
        simulation["asked"] = migrate_simulator_options(simulation["asked"], is_simulated=True)
    if isinstance(simulation.get("by_hand"), list):
        had_no_faults = not (isinstance(options, dict) and options.get("nemesis"))
        # Up to release 0.11, switching random faults on started none in a run that began without any.
        ignored_switch = had_no_faults and release <= (0, 11)
        simulation["by_hand"] = [_migrate_command(each, ignored_switch) for each in simulation["by_hand"]]
    return migrated | {"simulation": simulation}


def _migrate_command(command: Any, ignored_switch: bool) -> Any:
    """Returns a command that does today what it did when it was recorded. A malformed one is left to its reader."""
    if not isinstance(command, dict) or not isinstance(command.get("do"), list):
        return command
    words = _RENAMED_COMMANDS.get(tuple(map(str, command["do"])), command["do"])
    if ignored_switch and words == ["random-faults", "on"]:
        words = ["random-faults", "off"]
    return command | {"do": words}
