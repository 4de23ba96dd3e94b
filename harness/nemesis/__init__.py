"""The nemesis, which injects faults and heals them.

Start with ../plugins/fault.py (the interfaces) and targets.py, then read a kind of fault such as partition.py.
program.py says when faults happen, fault_lifecycle.py runs one fault, and nemesis.py runs all of them.
"""

from raftstorm.harness.nemesis.commands import Command, Heal, HealAll, Inject, Stop, load_kinds
from raftstorm.harness.nemesis.nemesis import Nemesis

__all__ = [
    "Command",
    "Heal",
    "HealAll",
    "Inject",
    "Nemesis",
    "Stop",
    "load_kinds",
]
