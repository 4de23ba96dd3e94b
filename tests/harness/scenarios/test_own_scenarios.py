"""A scenario in a client file, on the textbook server in virtual time."""

import json
import re
import sys
from pathlib import Path

import pytest

from raftstorm.harness.nightly.config import read_config
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.scenarios import SCENARIOS
from raftstorm.harness.trials.space import read_space
from tests.command import command_output
from tests.paths import manual_page

pytestmark = pytest.mark.usefixtures("textbook")
HEAD = """from raftstorm.scenarios import NotReached, Witness, scenario
from tests.harness.scenarios.varied_textbook import SYSTEM
"""
CLUSTER = ("--system=system.py", "--cluster=local", "--nodes=3", "--seed=1")


def write(*lines, decorator="@scenario()", name="my_case"):
    body = "".join(f"    {line}\n" for line in ("leader = await stage.elect()", *lines))
    Path("system.py").write_text(f"{HEAD}{decorator}\nasync def {name}(stage):\n{body}")


def write_example():
    [example] = [
        each
        for each in manual_page("raft.md").read_text().split("```")
        if each.startswith("python") and "@scenario" in each
    ]
    Path("system.py").write_text(HEAD + example.removeprefix("python"))
    return re.search(r"async def (\w+)", example)[1].replace("_", "-")


@pytest.mark.heavy
def test_the_example_of_the_guide_goes_from_violated_to_gone():
    name = write_example()
    code, out, _ = command_output("run", *CLUSTER, f"--scenario={name}", "--param=mistake=never-sync", "--json")
    [reproducer], [played] = json.loads(out)["reproducers"], json.loads(out)["scenarios"]
    assert (code, played["name"], played["outcome"]) == (1, name, "violated")
    code, out, _ = command_output("run", reproducer, "--param=mistake=none")
    assert (code, "Gone:" in out) == (0, True), out


@pytest.mark.parametrize("name", ["my-case", "figure-8"])
def test_it_is_part_of_the_list_and_of_a_search_and_may_replace_one_of_ours(name):
    write('return Witness(leader, "text")', name=name.replace("-", "_"))
    options = {"system": "system.py", "cluster": "local"}
    names = read_plan(options | {"scenario": ["all"]}).experiment.scenario
    assert ([*names[:2], *names[3:]], names[2]) == ([each for each in SCENARIOS if each != name], name)
    assert read_space(options)[0].scenarios == names


def test_the_cells_of_a_night_can_name_it():
    write('return Witness(leader, "text")')
    cells = [
        f'[[cell]]\nname = "{name}"\nsystem = "system.py"\ncluster = "local"\nscenario = "my-case"\n' for name in "ab"
    ]
    Path("night.toml").write_text(f'budget = "1h"\n{cells[0]}{cells[1]}explore = "1m"\n')
    assert [cell.experiment.scenario for cell in read_config("night.toml").cells] == [("my-case",)] * 2


@pytest.mark.heavy
def test_opening_its_run_executes_none_of_its_code():
    write('return Witness(leader, "<b>text</b>")')
    run = json.loads(command_output("run", *CLUSTER, "--scenario=my-case", "--json")[1])["run"]
    Path("system.py").write_text('open("executed", "w")')
    for name in [name for name in sys.modules if name.startswith("raftstorm_system_")]:
        del sys.modules[name]
    code, out, _ = command_output("check", run, "--json")
    assert (code, json.loads(out)["scenarios"][0]["text"], Path("executed").exists()) == (0, "<b>text</b>", False)
    assert "<b>text</b>" not in Path(run, "report.html").read_text()


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("stage.diverge(1, 1)", "has no attribute 'diverge'"),
        ('await stage.kill("n9")', "'n9' is not one of the nodes n1, n2, n3"),
        ("await stage.connect(leader)", "expected a list of nodes"),
        ("stage.connect([leader])", "lacks `await` before stage.connect()"),
        ("await stage.pause(leader); await stage.kill(leader)", "paused or down already"),
        ("await stage.undo(leader)", "undo() takes"),
        ('stage.read(leader, "x")', "not the key of an earlier write()"),
        ('await stage.wait(lambda: stage[leader].trem, "")', "'trem'"),
        ("await stage.kill(*stage.nodes); assert False", "AssertionError"),
        ("await stage.delay([leader], [leader])", "no link"),
        ("await stage.kill(leader, leader)", "named twice"),
        ('await stage.wait(lambda: __import__("asyncio").sleep(0), "")', "must not be async"),
        ("raise SystemExit(1)", "SystemExit"),
        ('await __import__("asyncio").sleep(100)', "did not end within 20 s"),
    ],
)
def test_a_mistake_is_reported_with_its_line_and_is_no_finding(line, text, monkeypatch):
    monkeypatch.setattr("raftstorm.harness.scenarios.user_scenarios.LIMIT_S", 20)
    write(line, 'return Witness(leader, "text")')
    code, out, error = command_output("run", *CLUSTER, "--scenario=my-case")
    printed = " ".join((out + error).split())
    assert (code, text in printed, "INVALID" in printed) == (2, True, False), printed
    assert re.search(r"system.py(,line|:)6\b", printed.replace(" ", "")), printed


@pytest.mark.parametrize(
    ("decorator", "text"),
    [
        ("@scenario", "write @scenario()"),
        ('@scenario("terms-are-kep")', "did you mean 'terms-are-kept'?"),
        ('@scenario("Term persistence", needs=["lastindex"])', "did you mean 'last_index'?"),
    ],
)
def test_a_wrong_declaration_is_refused_with_its_line(decorator, text):
    write(decorator=decorator)
    code, _, error = command_output("run", *CLUSTER, "--scenario=all")
    assert (code, text in error, bool(re.search(r"system.py(, line |:)3\b", error))) == (3, True, True), error


@pytest.mark.heavy
def test_it_may_miss_its_situation_but_must_return_a_witness():
    write('await stage.wait(lambda: False, "nothing happened")')
    code, out, _ = command_output("run", *CLUSTER, "--scenario=my-case", "--json")
    assert (code, json.loads(out)["scenarios"][0]["text"]) == (2, "nothing happened within 10 s")
    write()
    code, out, error = command_output("run", *CLUSTER, "--scenario=my-case")
    assert (code, "must return Witness(node, text), not None" in " ".join((out + error).split())) == (2, True)


@pytest.mark.heavy
def test_its_pass_holds_no_rule():
    write('return Witness(leader, "text")', decorator='@scenario("own-term-is-counted")')
    verdict = json.loads(command_output("run", *CLUSTER, "--scenario=my-case", "--json")[1])
    [promise] = [each for each in verdict["promises"] if each["name"] == "raft-invariants"]
    assert (verdict["scenarios"][0]["outcome"], promise["outcome"]) == ("passed", "held")
    assert "own-term-is-counted" not in promise["witness"]["invariants"]
