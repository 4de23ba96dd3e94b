"""Flags, TOML keys, nightly cells and `raftstorm.run` all follow from the options that `Experiment` declares."""

from __future__ import annotations

import re

import click
import pytest

import raftstorm
from raftstorm.checkers.formatting.durations import to_seconds
from raftstorm.harness.cli.app import COMMANDS, cli
from raftstorm.harness.cli.run_options import given_options
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nightly.config import read_config
from raftstorm.harness.options.experiment import OPTIONS, to_flags
from raftstorm.harness.options.loading import load_file
from raftstorm.harness.options.option import DURATION
from raftstorm.harness.run.planning import build_experiment, plan_with
from raftstorm.harness.schedules import Bounds, read_script
from raftstorm.results.storage.migration.options import RENAMED_OPTIONS
from raftstorm.testing import _flags
from tests.command import command

EXAMPLES = [
    ("check-reads-as", "stale", "stale"),
    ("check-timeout", "2m", 120),
    ("min-availability", 90, 90),
    ("max-outage", "500ms", 0.5),
    ("max-recovery", 4, 4),
    ("idle-timeout", "1h30m", 5400),
]


def parse(name, *arguments):
    found = cli.get_command(click.Context(cli), name)
    return given_options(found.make_context(name, list(arguments)).params)


def help_of(capsys, *arguments):
    assert command(*arguments) == 0
    return capsys.readouterr().out


@pytest.mark.parametrize(("name", "given", "expected"), EXAMPLES)
def test_an_option_has_one_name_as_a_flag_in_a_file_and_in_a_stored_run(name, given, expected, tmp_path):
    for user in ("run", "live", *(["replay"] if name != "idle-timeout" else [])):
        assert parse(user, f"--{name}={given}")[name] == expected
    path = tmp_path / "experiment.toml"
    path.write_text(f"{name} = {given!r}")
    experiment = build_experiment({"cluster": "sim"}, load_file(str(path)))
    assert experiment.stored_options()[name] == expected
    assert f"--{name}" in to_flags(experiment)


@pytest.mark.parametrize("name", RENAMED_OPTIONS)
def test_a_removed_name_is_an_unknown_option(name, capsys):
    assert command("run", f"--{name}", "1") == 3
    assert "No such option" in capsys.readouterr().err
    with pytest.raises(BadInput, match=f"unknown option '{name}'"):
        build_experiment({name: 1})


def test_a_pytest_marker_turns_off_what_is_on_by_default():
    flags = _flags({"final_restart": False, "keep": False, "max_outage": "2s", "min_availability": 5})
    assert [*flags] == ["--no-final-restart", "--max-outage=2s", "--min-availability=5"]


def test_an_interactive_run_has_no_faults_by_default():
    assert build_experiment({"cluster": "sim", "interactive": True}).nemesis == ()


def test_an_option_cannot_be_given_under_two_names():
    with pytest.raises(BadInput, match="'max-outage' and 'max_outage' are the same option"):
        build_experiment({"max-outage": 1, "max_outage": 2})


def test_errors_name_the_option():
    with pytest.raises(BadInput, match="'min-availability' must be a number, not a string"):
        build_experiment({"min-availability": "most"})
    with pytest.raises(BadInput, match="'soon' is not a duration"):
        build_experiment({"time-limit": "soon"})


def test_a_nightly_cell_takes_durations(tmp_path):
    (path := tmp_path / "nightly.toml").write_text(
        '[[cell]]\nname = "a"\ncluster = "sim"\ntime-limit = "1m"\nmax-outage = "2s"\nmin-availability = 50\n'
    )
    experiment = read_config(str(path)).cells[0].experiment
    assert (experiment.time_limit, experiment.max_outage, experiment.min_availability) == (60, 2, 50)


@pytest.mark.heavy
def test_the_python_api_takes_durations(tmp_path):
    run = raftstorm.run(
        cluster="sim", seed=1, nemesis="none", rate=20, time_limit="1s", check_timeout="1m", max_outage=9,
        results=str(tmp_path),
    )  # fmt: skip
    options = run.run()["options"]
    assert (options["time-limit"], options["check-timeout"], options["max-outage"]) == (1, 60, 9)


@pytest.mark.parametrize("key", [key for key, option in OPTIONS.items() if option.metavar == DURATION])
def test_durations_have_units(key):
    assert parse("run", f"--{key}", "2m")[key] == parse("run", f"--{key}", "120")[key] == 120


def test_no_command_takes_a_time_as_a_plain_number():
    context = click.Context(cli)
    commands = [cli.get_command(context, name) for name in COMMANDS]
    commands.append(cli.get_command(context, "bugs").get_command(context, "hunt"))
    numbers = {p.name for c in commands for p in c.params if isinstance(p.type, click.types.FloatParamType)}
    assert numbers == {"rate", "drift", "drift_bound", "min_availability"}


def test_minutes_take_units():
    assert parse("explore", "--minutes", "30s")["minutes"] == parse("explore", "--minutes", "0.5")["minutes"] == 0.5


@pytest.mark.parametrize(
    ("text", "seconds"), [("10s", 10), ("2m", 120), ("1.5", 1.5), ("1m500ms", 60.5), ("-100ms", -0.1), ("1h 30m", 5400)]
)
def test_duration_syntax(text, seconds):
    assert to_seconds(text) == seconds


@pytest.mark.parametrize("text", ["", "s", "-", "5x", "1s2m", "1..2s"])
def test_invalid_durations(text):
    with pytest.raises(ValueError, match="is not a duration"):
        to_seconds(text)


def test_help_lists_documented_names_under_headings(capsys):
    text = help_of(capsys, "run", "--help-all")
    assert re.findall(r"^(\w.*):$", text, re.MULTILINE)[:2] == ["Common options", "Your own system"]
    listed = set(re.findall(r"^  --([\w-]+)", text, re.MULTILINE)) - {"help", "help-all"}
    of_the_command = {"jobs", "verbose", "json", "debug"}
    assert listed == {option.name for option in OPTIONS.values() if option.heading} | of_the_command


@pytest.mark.parametrize(
    ("name", "nemesis", "time_limit"),
    [("run", "partition", "30s"), ("live", "none", "1d"), ("explore", "all", "varies")],
)
def test_help_shows_the_commands_own_defaults(name, nemesis, time_limit, capsys):
    text = " ".join(help_of(capsys, name, "--help-all").split())
    defaults = dict(re.findall(r"--(nemesis|time-limit) [A-Z]+ .*?\[default: (\w+)", text))
    assert defaults == {"nemesis": nemesis, "time-limit": time_limit}


@pytest.mark.parametrize("name", ["run", "explore", "live"])
def test_the_short_help_has_few_options_and_an_example_and_names_the_complete_one(name, capsys):
    text = help_of(capsys, name, "--help")
    assert 10 <= len(re.findall(r"^  --[\w-]+", text, re.MULTILINE)) <= (15 if name == "run" else 12)
    assert name != "run" or all(f"  --{option} " in text for option in ("cluster", "nodes", "bug"))
    assert f"raftstorm {name} --compose docker-compose.yml --system system.py" in text
    assert f"`raftstorm {name} --help-all`" in text


def test_do_has_short_help(capsys):
    assert help_of(capsys, "do", "-h") == help_of(capsys, "do", "--help")


def test_a_schedule_takes_durations(tmp_path):
    template = """
        [[fault]]
        kind = "clock"
        nodes = ["n1"]
        at = {}
        for = {}
        offset_s = {}
        [[fault]]
        kind = "trigger"
        at = 1
        until = 2
        steps = [{{on = "commit", do = "isolate", for = {}}}]
    """
    scripts = []
    for times in (('"1m"', '"500ms"', '"-2m"', '"1s"'), (60, 0.5, -120, 1)):
        (path := tmp_path / "schedule.toml").write_text(template.format(*times))
        scripts.append(read_script(str(path), Bounds(("n1",), 100)))
    assert scripts[0] == scripts[1]


def test_none_removes_the_bug_that_a_file_names():
    options = {"cluster": "sim", "bug": "forget-vote"}
    assert [plan_with(options, given)[0].experiment.bug for given in ({}, {"bug": "none"})] == ["forget-vote", None]
