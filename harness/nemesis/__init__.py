"""The nemesis, which injects faults and heals them.

Start with ../plugins/fault.py (the interfaces) and targets.py, then read a kind of fault such as partition.py.
schedule.py decides when faults happen, fault_lifecycle.py runs one fault, and nemesis.py runs all of them.
"""

from raftstorm.harness.nemesis.commands import Command, Heal, HealAll, Inject, Stop, load_kinds
from raftstorm.harness.nemesis.nemesis import Nemesis
from raftstorm.harness.nemesis.schedule import ScheduledCommand, generate_schedule, play_schedule

__all__ = [
    "Command",
    "Heal",
    "HealAll",
    "Inject",
    "Nemesis",
    "ScheduledCommand",
    "Stop",
    "generate_schedule",
    "load_kinds",
    "play_schedule",
]
