"""The compatibility layer. tests/released checks it against what each release offered."""

import asyncio
import inspect
from dataclasses import dataclass, field, replace
from importlib import import_module
from pkgutil import resolve_name
from types import ModuleType, SimpleNamespace

import pytest

from raftstorm.client import Client, ClientSystem
from raftstorm.harness import plugins
from raftstorm.harness.nemesis.shell_fault import ShellFault
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.fault import ClusterView
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.harness.systems.base_system import BaseSystem
from raftstorm.old_names import adapt
from raftstorm.old_names.attributes import add_aliases
from raftstorm.old_names.table import ALIASES, MOVED
from raftstorm.workloads import objects

SOURCE = """
class Journal:
    def __init__(self, timeout=1):
        self.timeout = timeout
    def append(self, entry):
        return [entry]
    @classmethod
    def create(cls, timeout):
        return cls(timeout)

async def wait(timeout):
    return timeout
"""
TABLE = {
    "Log": "Journal",
    "Error": "harness.errors:RaftstormError",
    "Journal.add": "append",
    "Journal.limit": "timeout",
    "Journal.make": "create",
    "Journal.__init__(limit)": "timeout",
    "Journal.create(limit)": "timeout",
    "wait(limit)": "timeout",
}


@pytest.fixture
def module():
    module = ModuleType("example")
    exec(SOURCE, vars(module))
    add_aliases(module, TABLE)
    return module


def test_an_alias_is_the_same_object(module):
    assert module.Log is module.Journal
    assert module.Error is resolve_name("raftstorm.harness.errors:RaftstormError")
    assert not hasattr(module, "Other")


def test_members_are_read_and_written_under_either_name(module):
    journal = module.Log.make(limit=2)
    journal.limit += 1
    assert (journal.timeout, journal.add("x")) == (3, ["x"])


def test_an_override_under_the_old_name_takes_effect_and_can_call_super(module):
    class Doubled(module.Log):
        def add(self, entry):
            return super().add(entry) * 2

    assert Doubled().append("x") == Doubled().add("x") == ["x", "x"]


def test_keyword_arguments(module):
    assert module.Log(limit=5).timeout == module.Log(5).timeout == asyncio.run(module.wait(limit=5)) == 5
    assert inspect.iscoroutinefunction(module.wait)
    # dataclasses.replace(journal, limit=1) passes the current value under the new name as well.
    assert module.Log(limit=1, timeout=2).timeout == 1


@pytest.mark.heavy
def test_every_moved_module_is_imported_once():
    for old, new in MOVED.items():
        assert import_module(f"raftstorm.{old}") is import_module(f"raftstorm.{new}")


def test_every_alias_has_a_target():
    names = [(module, name) for module, aliases in ALIASES.items() for name in aliases if name.isidentifier()]
    assert [(module, name) for module, name in names if not hasattr(import_module(module), name)] == []


def test_importing_a_moved_module_keeps_the_function_of_the_same_name():
    import_module("raftstorm.harness.generator.play")
    assert inspect.isfunction(import_module("raftstorm.harness.generator").play)


def test_bundled_plug_ins_have_their_earlier_members():
    raft = plugins.load("system", "raft")
    assert (raft.bears_drift, raft.gives_up_s, raft.lacks, raft.demands()) == (True, 1.5, {}, raft.prerequisites())


OLD_TRAITS = {"bears_drift": True, "starts_within_s": 7.0, "lacks": {"clocks": "it has none"}}
REQUIRED = dict.fromkeys(("name", "connect", "status", "install", "start"), "")


class Wrapper:
    def __getattr__(self, name):
        return getattr(SimpleNamespace(**REQUIRED, **OLD_TRAITS), name)


@dataclass(frozen=True)
class Frozen(type("Complete", (BaseSystem,), REQUIRED)):
    name: str = "frozen"
    bears_drift: bool = True
    starts_within_s: float = 7.0
    lacks: dict = field(default_factory=OLD_TRAITS["lacks"].copy)


OldTraits = type("OldTraits", (), OLD_TRAITS)


class OldClient(OldTraits, Client):
    def read(self, key): ...
    def write(self, key, value): ...


@pytest.mark.parametrize(
    "system",
    [
        SimpleNamespace(**REQUIRED, **OLD_TRAITS),
        type("Plain", (), REQUIRED | OLD_TRAITS),
        type("Subclass", (BaseSystem,), REQUIRED | OLD_TRAITS),
        type("Mixed", (OldTraits, BaseSystem), REQUIRED),
        type("Modified", (type(plugins.load("system", "rabbitmq")),), OLD_TRAITS),
        Frozen(),
        Wrapper(),
        OldClient,
        ClientSystem(OldClient),
    ],
    ids=lambda system: getattr(system, "__name__", type(system).__name__),
)
def test_a_system_may_define_the_earlier_names(system):
    loaded = plugins.load("system", plugins.register_system(system))
    assert (traits(loaded).supports_clock_drift, traits(loaded).startup_timeout_s) == (True, 7.0)
    assert loaded.unsupported == loaded.lacks == {"clocks": "it has none"}


def test_a_system_may_extend_a_method_under_its_earlier_name():
    etcd = plugins.load("system", "etcd")

    class Mine(type(etcd)):
        def demands(self):
            return {**super().demands(), "jq": "command -v jq"}

    assert Mine().prerequisites() == {**etcd.prerequisites(), "jq": "command -v jq"}


def test_generators_draw_the_numbers_that_they_drew_in_the_last_release():
    context = gen.Context(time=0, free=1, all=1, processes=[0], concurrency=1, dice=gen.Rng(5, 7))
    drawn = [context.dice.below(1000), context.dice.random(), context.rng.random(), context.dice.rng.randrange(1000)]
    assert drawn == [525, 0.8667846161035749, 0.34917748084637357, 431]
    dice = gen.Dice(5, 7)
    assert [dice.below(1000), dice.random(), dice.rng.random(), dice.rng.randrange(1000)] == drawn


def test_workloads_are_copied_and_extended_under_their_earlier_fields():
    counter, options = plugins.load("workload", "counter"), WorkloadOptions()
    assert len(replace(counter, by_name=True).checkers(options)) == len(counter.checkers(options))
    assert replace(counter, by_name=True).opt_in
    assert len(replace(counter, promises=lambda options: []).checkers(options)) == 1

    @dataclass(frozen=True, kw_only=True)
    class Mine(objects.Objects):
        last: object = objects.read_by_all

        def checkers(self, options):
            return [*super().checkers(options), "mine"]

    mine = Mine(name="m", prefix="m", needs=[], call=None, operations=None, promises=counter.promises, by_name=True)
    assert mine.opt_in
    assert mine.checkers(options)[:-2] == list(counter.checkers(options)[:-1])
    assert mine.final_generator(options, 1, ["m0"]) is not None


def test_a_fault_may_define_and_call_the_earlier_names():
    kill = plugins.load("fault", "kill")

    class Mine:
        def exact(self, details, view):
            return kill.exact(details, view)

        def details_of(self, value):
            return kill.details_of(value)

    mine = adapt("fault", Mine())
    assert mine.from_schedule(mine.to_schedule({"targets": ["n2"]}), ClusterView(("n1", "n2"))).targets == ("n2",)


def test_a_shell_fault_with_the_earlier_names_is_validated():
    fault = type("Mine", (ShellFault,), {"begins": "a", "ends": "b", "holds": "c"})()
    assert (fault.inject, fault.heal, fault.probe) == ("a", "b", "c")
    with pytest.raises(TypeError, match="needs `probe`"):
        type("Unverified", (ShellFault,), {"begins": "a", "ends": "b"})
