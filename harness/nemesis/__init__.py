"""The nemesis: faults, what they hit, when, and the coroutine that carries them out.

Reading order: fault (what a fault is), targets, exact, grudges, partition, process, clock (the kinds),
weighted_shuffle, commands, schedule (when), feed, log, fault_lifecycle (the life of one fault), nemesis (all of them).
"""

from raftstorm.harness.nemesis.commands import Begin, Command, End, HealAll, Stop, load_kinds
from raftstorm.harness.nemesis.nemesis import Nemesis
from raftstorm.harness.nemesis.schedule import ScheduledCommand, generate_schedule
from raftstorm.harness.nemesis.schedule_player import play_schedule

__all__ = [
    "Begin",
    "Command",
    "End",
    "HealAll",
    "Nemesis",
    "ScheduledCommand",
    "Stop",
    "generate_schedule",
    "load_kinds",
    "play_schedule",
]
