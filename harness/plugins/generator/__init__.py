"""Generators: immutable values that decide which operation comes next, and when. Start reading at base.py."""

from raftstorm.harness.plugins.generator.base import PENDING, Context, Generator, Pending, Rng, Step
from raftstorm.harness.plugins.generator.bounds import cycle, limit, repeat, until_ok
from raftstorm.harness.plugins.generator.choice import any_of, flip_flop, mix
from raftstorm.harness.plugins.generator.from_values import Source, fill, lift, numbered, once
from raftstorm.harness.plugins.generator.independent_keys import independent
from raftstorm.harness.plugins.generator.scripted import play
from raftstorm.harness.plugins.generator.thread_routing import clients, each_node, each_process, nemesis, reserve
from raftstorm.harness.plugins.generator.timing import delay, load, phases, rate, stagger, synchronize, then, time_limit

__all__ = [
    "PENDING",
    "Context",
    "Generator",
    "Pending",
    "Rng",
    "Source",
    "Step",
    "any_of",
    "clients",
    "cycle",
    "delay",
    "each_node",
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
