"""Scripted schedules: faults and operations from a file, instead of random ones.

    timeline.py      the data model
    reading.py       parses and validates TOML
    writing.py       writes TOML
    from_history.py  extracts a script from a recorded run

The format is in docs/reference/schedules.md.
Faults go to the nemesis as commands, and `generator.play` issues
the operations.
"""

from raftstorm.harness.schedules.from_history import script_from_history
from raftstorm.harness.schedules.reading import Bounds, read_script
from raftstorm.harness.schedules.timeline import Script, ScriptedFault
from raftstorm.harness.schedules.writing import write_script

__all__ = ["Bounds", "Script", "ScriptedFault", "read_script", "script_from_history", "write_script"]
