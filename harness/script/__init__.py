"""Scripts: a run's timeline in a file, instead of faults that are drawn and operations that are generated.

    timeline.py  what a script is: faults with their times, and operations with theirs
    reading.py   from TOML, with the place of every mistake
    writing.py   to TOML
    replay.py    from a recorded history: what happened in a run, so that it can be played again

The format is in docs/guides/schedules.md. Faults go to the nemesis as commands, like those of a drawn schedule;
`harness.generator.play` plays the operations.
"""

from raftstorm.harness.script.from_history import script_from_history
from raftstorm.harness.script.reading import Bounds, read_script
from raftstorm.harness.script.timeline import Script, ScriptedFault
from raftstorm.harness.script.writing import write_script

__all__ = ["Bounds", "Script", "ScriptedFault", "read_script", "script_from_history", "write_script"]
