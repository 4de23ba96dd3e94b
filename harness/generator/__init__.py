"""Generators: immutable values that decide which operation comes next, and when. Start reading at base.py."""

from raftstorm.harness.generator.base import PENDING, Context, Dice, Generator, Pending, Step
from raftstorm.harness.generator.bounds import cycle, limit, repeat, until_ok
from raftstorm.harness.generator.choice import any_of, flip_flop, mix
from raftstorm.harness.generator.from_values import Source, fill, lift, numbered, once
from raftstorm.harness.generator.independent_keys import independent
from raftstorm.harness.generator.phases import phases, synchronize, then
from raftstorm.harness.generator.scripted import play
from raftstorm.harness.generator.thread_routing import clients, each_process, nemesis, reserve
from raftstorm.harness.generator.timing import delay, load, rate, stagger, time_limit

__all__ = [
    "PENDING",
    "Context",
    "Dice",
    "Generator",
    "Pending",
    "Source",
    "Step",
    "any_of",
    "clients",
    "cycle",
    "delay",
    "each_process",
    "fill",
    "flip_flop",
    "independent",
    "lift",
    "limit",
    "load",
    "mix",
    "nemesis",
    "numbered",
    "once",
    "phases",
    "play",
    "rate",
    "repeat",
    "reserve",
    "stagger",
    "synchronize",
    "then",
    "time_limit",
    "until_ok",
]
