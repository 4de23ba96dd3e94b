"""How schedules and histories name what a power failure may lose."""

import pytest

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.history import History
from raftstorm.harness.errors import BadInput
from raftstorm.harness.schedules import Bounds, read_script, script_from_history, write_script

STEP = {"on": "disk sync", "do": "power", "for": 1}
VARIANT = 'kind = "power"\nvariant = "all"'
DETAILS = 'kind = "power"\nnodes = ["n1"]'
TRIGGER = 'kind = "trigger"\nsteps = [{on = "disk sync", do = "power", for = 1}]'


@pytest.fixture
def read(tmp_path):
    def read_text(text):
        (tmp_path / "schedule.toml").write_text(text)
        return read_script(str(tmp_path / "schedule.toml"), Bounds(("n1", "n2", "n3"), 30))

    return read_text


@pytest.mark.parametrize("fault", [VARIANT, DETAILS, TRIGGER])
@pytest.mark.parametrize(
    ("line", "strict"), [("", True), ('semantics = "posix"', True), ('semantics = "linux"', False)]
)
def test_a_file_is_strict_unless_it_names_linux(read, fault, line, strict):
    script = read(f"[[fault]]\nat = 1\nfor = 1\n{fault}\n{line}\n")
    assert script.has_strict_power == script.faults[0].strict == strict
    assert f'semantics = "{"posix" if strict else "linux"}"' in write_script(script)
    assert read(write_script(script.with_power_semantics(strict=not strict))).has_strict_power != strict


@pytest.mark.parametrize("fault", [VARIANT.replace("power", "kill"), TRIGGER.replace("power", "kill")])
def test_other_faults_have_no_semantics(read, fault):
    text = f"[[fault]]\nat = 1\nfor = 1\n{fault}\n"
    script = read(text).with_power_semantics(strict=True)
    assert (script.has_strict_power, "semantics" in write_script(script)) == (False, False)
    with pytest.raises(BadInput, match="semantics"):
        read(f'{text}semantics = "linux"')


def test_unknown_semantics_are_refused(read):
    with pytest.raises(BadInput, match='"linux" or "posix", not \'ext4\''):
        read(f'[[fault]]\nat = 1\nfor = 1\n{VARIANT}\nsemantics = "ext4"')


@pytest.mark.parametrize(("kind", "details"), [("power", {"targets": ["n1"]}), ("trigger", {"steps": [STEP]})])
@pytest.mark.parametrize(
    ("recorded", "strict"), [({}, True), ({"semantics": "posix"}, True), ({"semantics": "linux"}, False)]
)
def test_a_replay_keeps_the_recorded_semantics(kind, details, recorded, strict):
    value = {"action": "begin", **details, **recorded}
    event = Event(index=0, time=1, process=NEMESIS, type=EventType.OK, f=kind, value=value, fault="f1")
    assert script_from_history(History([event]), begins_ns=0, ends_ns=10).has_strict_power == strict


def test_the_torn_writes_of_an_earlier_release_can_be_named(read):
    script = read(write_script(read(f'[[fault]]\nat = 1\nfor = 1\n{DETAILS}\nsemantics = "linux-any-byte"')))
    begin = script.faults[0]
    assert (begin.strict, begin.any_byte) == (False, True)
