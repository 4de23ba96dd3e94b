"""A scenario in a client file, on the textbook server in virtual time."""

import ast
import inspect
import json
import os
import re
import sys
from pathlib import Path

import pytest

from raftstorm import scenarios
from raftstorm.harness.nightly.config import read_config
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.scenarios.catalog import SCENARIOS
from raftstorm.harness.search.real.space import read_space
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
        ("stage.divert(1, 1)", "has no attribute 'divert'"),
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
        ('await stage.serve(leader, "Request livenes")', "no rule about progress"),
        ('await stage.require_commit(*stage.nodes, rule="Request livenes")', "no rule about progress"),
        ('stage.suspect(True, "it voted twice", "Vote persistance")', "is no invariant"),
        ('await stage.responds("n9", 1)', "'n9' is not one of the nodes"),
        ("stage.say(stage[leader].term)", "must be a text"),
        ("raise SystemExit(1)", "SystemExit"),
        ('await __import__("asyncio").sleep(100)', "did not end within 20 s"),
    ],
)
def test_a_mistake_is_reported_with_its_line_and_is_no_finding(line, text, monkeypatch):
    monkeypatch.setattr("raftstorm.harness.scenarios.mistakes.LIMIT_S", 20)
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
@pytest.mark.parametrize(
    ("field", "value"), [("polls", "stage[leader]"), ("requests", "[leader]"), ("rules", '"Log persistence"')]
)
def test_a_witness_with_a_wrong_field_is_a_mistake(field, value):
    write(f'return Witness(leader, "text", {field}={value})')
    code, out, _ = command_output("run", *CLUSTER, "--scenario=my-case", "--json")
    [play] = json.loads(out)["scenarios"]
    assert (code, play["has_error"], f"the {field} of its Witness" in play["text"]) == (2, True, True)


@pytest.mark.heavy
def test_its_pass_holds_no_rule():
    write('return Witness(leader, "text")', decorator='@scenario("own-term-is-counted")')
    verdict = json.loads(command_output("run", *CLUSTER, "--scenario=my-case", "--json")[1])
    [promise] = [each for each in verdict["promises"] if each["name"] == "raft-invariants"]
    assert (verdict["scenarios"][0]["outcome"], promise["outcome"]) == ("passed", "held")
    assert "own-term-is-counted" not in promise["witness"]["invariants"]


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("print(leadr)", "NameError"),
        ("await stage.kill(*stage.nodes); stage.heal()", "lacks `await`"),
        ("while True: pass", "without `await`"),
        ('__import__("threading").Event().wait()', "without `await`"),
    ],
)
def test_a_mistake_costs_only_its_own_scenario(line, text, monkeypatch):
    monkeypatch.setattr("raftstorm.harness.scenarios.mistakes.BLOCKING_LIMIT_S", 0.5)
    write(line, 'return Witness(leader, "text")')
    arguments = "--scenario=my-case,figure-8", "--param=mistake=commit-old-terms", "--jobs=1", "--runs=1", "--json"
    code, out, _ = command_output("run", *CLUSTER, *arguments)
    mistaken, other = json.loads(out)["scenarios"]
    assert (mistaken["has_error"], text in mistaken["text"], "system.py:6" in mistaken["text"]) == (True, True, True)
    assert (code, other["outcome"]) == (1, "violated")


@pytest.mark.heavy
@pytest.mark.parametrize(("mistake", "outcome"), [("none", "passed"), ("commit-alone", "violated")])
def test_our_scenarios_can_be_copied_into_a_client_file(mistake, outcome):
    originals = [SCENARIOS[name] for name in ("minority-commits-nothing", "crash-during-vote", "snapshot-loses-leader")]
    assert len({each.family for each in originals}) == 3
    copies = [inspect.getsource(each.steps).replace("async def ", "async def my_", 1) for each in originals]
    Path("system.py").write_text("\n".join([HEAD, "from raftstorm.scenarios import *", *copies]))
    chosen = "own" if mistake == "none" else "my-minority-commits-nothing"
    arguments = f"--scenario={chosen}", f"--param=mistake={mistake}", "--jobs=1", "--runs=1", "--json"
    plays = json.loads(command_output("run", *CLUSTER, *arguments)[1])["scenarios"]
    assert {each["outcome"] for each in plays} == {outcome}, plays
    assert len(plays) == (3 if mistake == "none" else 1)


@pytest.mark.parametrize(
    "path", sorted({inspect.getfile(each.steps) for each in SCENARIOS.values()}), ids=os.path.basename
)
def test_our_scenarios_use_nothing_private(path):
    nodes = [*ast.walk(ast.parse(Path(path).read_text()))]
    assert [node for node in nodes if isinstance(node, ast.Import)] == []
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and node.module.split(".")[0] not in sys.stdlib_module_names:
            assert node.module == "raftstorm.scenarios"
            assert {alias.name for alias in node.names} <= {*scenarios.__all__}
    private = {node.attr for node in nodes if isinstance(node, ast.Attribute) and node.attr.startswith("_")}
    assert private <= {"_replace"}  # of a named tuple


def test_the_manual_describes_every_verb():
    """Its page on the Python API is generated from the docstrings."""
    verbs = [name for name in dir(scenarios.Stage) if not name.startswith("_")]
    assert [verb for verb in verbs if not getattr(scenarios.Stage, verb).__doc__] == []


def played(*lines, mistake="none"):
    """Returns the exit code, and the record of a scenario with these steps."""
    write(*lines, 'return Witness(leader, "text")')
    options = ["--scenario=my-case", "--runs=1", "--json", f"--param=mistake={mistake}"]
    code, out, error = command_output("run", *CLUSTER, *options)
    assert out, error
    [play] = json.loads(Path(json.loads(out)["run"], "run.json").read_text())["scenarios"]["plays"]
    return code, play


@pytest.mark.heavy
@pytest.mark.parametrize(
    "line",
    [
        "await stage.require_commit(stage.others(leader)[0])",
        "await stage.require_commit(*stage.others(leader))",
        "await stage.connect(); await stage.require_commit()",
        "await stage.kill(*stage.others(leader)); await stage.require_commit(*stage.nodes)",
        "await stage.connect(); await stage.serve(leader)",
        "await stage.pause(leader); await stage.serve(leader)",
        'await stage.connect(); await stage.serve_among(stage.nodes, "Request liveness", "why")',
        'await stage.serve_among(stage.others(leader), "Request liveness", "why")',
        "await stage.hold(stage.nodes, stage.nodes); await stage.require_commit()",
    ],
)
def test_to_require_progress_without_a_majority_accuses_nobody(line):
    code, play = played(line)
    assert (code, play["outcome"]) == (2, "not reached"), play["text"]


@pytest.mark.heavy
@pytest.mark.parametrize(
    "line",
    [
        "await stage.kill(leader); await stage.require_commit()",
        "await stage.connect([leader, a], [leader, b]); await stage.require_commit()",
        "await stage.hold([leader], [a, b]); await stage.hold([a, b], [leader]); await stage.require_commit(a, b)",
        "cut = stage.begin_connect(); await stage.sleep(1); await stage.undo(cut); await stage.require_commit()",
    ],
)
def test_a_majority_that_commits_meets_the_requirement(line):
    code, play = played("a, b = stage.others(leader)", line)
    assert (code, play["outcome"]) == (0, "passed"), play["text"]


@pytest.mark.heavy
def test_a_named_majority_violates_the_given_rule():
    steps = "await stage.kill(leader)", 'await stage.require_commit(*stage.others(leader), rule="Request liveness")'
    _, play = played(*steps, mistake="needs-every-copy")
    assert play["broken"] == "requests-are-served"


@pytest.mark.heavy
def test_a_cut_that_is_undone_leaves_all_links_open():
    """Otherwise its majority would have to serve by itself, under a leader that is none of its nodes."""
    cut = "cut = await stage.confirm(stage.begin_connect(stage.others(leader)))"
    code, play = played(cut, "await stage.undo(cut)", 'await stage.wait(lambda: False, "nothing happened")')
    assert (code, play["text"]) == (2, "nothing happened within 10 s")


@pytest.mark.heavy
def test_a_cut_that_is_undone_leaves_a_later_one_in_place():
    code, play = played(
        "earlier = await stage.confirm(stage.begin_connect(stage.others(leader)))",
        "later = stage.begin_connect()",
        "await stage.undo(earlier)",
        "await stage.confirm(later)",
        'await stage.wait(lambda: False, "nothing happened")',
    )
    assert (code, play["text"]) == (2, "nothing happened within 10 s")


@pytest.mark.heavy
def test_a_stopped_node_does_not_respond():
    code, play = played(
        "killed, paused = stage.others(leader)",
        "await stage.kill(killed)",
        "await stage.pause(paused)",
        "responding = [node for node in stage.nodes if await stage.responds(node, 1)]",
        "assert responding == [leader], responding",
    )
    assert (code, play["outcome"]) == (0, "passed"), play["text"]


@pytest.mark.heavy
def test_a_step_names_a_link_that_is_open_in_both_directions():
    _, play = played('await stage.connect(one_way=[("n1", "n2"), ("n2", "n1")])')
    assert play["steps"][0]["text"] == "disconnect all nodes, but let messages pass from n1 to n2 and n2 to n1"
