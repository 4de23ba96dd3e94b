"""Scripted schedules: faults and operations from a file, instead of random ones.

    script.py        the data model
    episodes.py      makes a script of episodes
    passes.py        makes a script smaller, shorter or likelier to fail
    reading.py       parses and validates TOML
    writing.py       writes TOML
    from_history.py  extracts a script from a recorded run

The format is in docs/reference/schedules.md.
"""

from raftstorm.harness.schedules.from_history import script_from_history
from raftstorm.harness.schedules.reading import Bounds, read_script
from raftstorm.harness.schedules.script import Script, from_timetable
from raftstorm.harness.schedules.writing import write_script

__all__ = ["Bounds", "Script", "from_timetable", "read_script", "script_from_history", "write_script"]
