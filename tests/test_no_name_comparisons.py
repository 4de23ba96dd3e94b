"""Generic code asks a fault for its effects and a backend for its properties; it never compares their names.

Naming one in order to request it is allowed. Using the name to decide something is not: in a comparison, a `match`,
a dictionary key, a look-up, or a constant that one of those uses. To protect another kind of name, add a `Rule`.
"""

import ast
import re
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

from raftstorm.harness import plugins

ROOT = Path(__file__).parent.parent
PACKAGES = ("checkers", "harness", "raftstorm", "results", "workloads")


class Rule(NamedTuple):
    names: frozenset[str]
    owners: tuple[str, ...]
    """The path prefixes of the code that may compare the names."""
    homonyms: dict[str, set[str]]
    """By path prefix, the names that mean something else there."""


RULES = {
    "faults": Rule(
        frozenset(plugins.names("fault")),
        owners=(
            "harness/nemesis/",
            "results/storage/migration/",
            # A scenario requests each of its faults by name, and later tells them apart:
            "harness/scenarios/",
            # For histories whose events declare no effects:
            "checkers/faults/effects.py",
        ),
        homonyms={
            # Capabilities of a backend or a system:
            "harness/backends/": {"membership", "packets", "power"},
            "harness/plugins/": {"membership", "power"},
            "harness/options/plan.py": {"power"},
            "harness/systems/custom/system.py": {"membership"},
            "harness/search/real/summary.py": {"packets"},
            # A directory of node_image/:
            "harness/plugins/node/bundle.py": {"disk"},
            "harness/node_coverage/changed_code.py": {"disk"},
            # A feature of a simulated Raft implementation:
            "checkers/raft/catalog.py": {"membership"},
            "harness/simulation/bundled/": {"membership"},
            "harness/simulation/external/": {"membership"},
            # The words that users type at the prompt:
            "harness/steering/phrasing.py": {
                "kill",
                "pause",
                "partition",
                "clock",
                "packets",
                "restart",
                "terminate",
            },
            # The actions of a trigger's steps:
            "harness/simulation/triggers/": {"kill", "pause", "power", "replace"},
            "harness/episodes/": {"clock", "kill", "partition", "pause", "power"},
            "harness/search/real/": {"kill", "pause", "power", "terminate", "membership"},
            # A circumstance of an anomaly, and a key in the list of a search's bugs:
            "results/analysis/triggers.py": {"restart", "power"},
            "harness/search/bug": {"restart", "trigger"},
            "harness/search/real/reduction.py": {"restart"},
            "harness/run/real/preparation.py": {"restart"},
            # Operations on containers, and keys in compose files, histories, evidence and message traces:
            "harness/backends/compose/service_definition.py": {"memory", "restart"},
            "harness/backends/compose/container.py": {"kill", "pause"},
            "harness/backends/compose/sidecars.py": {"kill", "pause", "restart"},
            "checkers/formats/field_map.py": {"partition"},
            "harness/shell/nfqueue_rules.py": {"packets"},
            "results/views/report/messages.py": {"pause"},
        },
    ),
    "backends": Rule(
        frozenset(plugins.names("backend")),
        owners=("harness/backends/", "results/storage/migration/"),
        homonyms={
            # The option --compose:
            "harness/cli/explore.py": {"compose"},
            "harness/cli/init.py": {"compose"},
            "harness/provenance/stored_code.py": {"compose"},
            "harness/batch/dask/": {"compose"},
            "harness/run/planning.py": {"compose"},
            "harness/nightly/git_checkout.py": {"compose"},
            "results/storage/replay_command.py": {"compose"},
            "harness/options/validation.py": {"compose"},
            # Not a homonym: the pytest fixture may import nothing of the harness into the user's process.
            "raftstorm/testing.py": {"sim"},
            # A value of PostgreSQL's synchronous_commit:
            "raftstorm/clients/sql_settings.py": {"local"},
            # The logger of the Docker library:
            "harness/run/real/log_collection.py": {"docker"},
        },
    ),
}

_LOOKUPS = ("get", "pop", "index", "count", "setdefault", "fromkeys", "startswith", "endswith")
_SET_TESTS = ("isdisjoint", "issubset", "issuperset", "intersection", "difference")


def decisive_parts(node):
    """Returns the expressions by which a syntax node tells one value from another."""
    match node:
        case ast.Compare():
            return [node.left, *node.comparators]
        case ast.MatchValue():
            return [node.value]
        case ast.Dict() | ast.MatchMapping():
            return node.keys
        case ast.Subscript():
            return [node.slice]
        case ast.BinOp(op=ast.BitAnd() | ast.Sub()):
            return [node.left, node.right]
        case ast.Call(func=ast.Attribute(attr=method, value=receiver)) if method in _LOOKUPS + _SET_TESTS:
            return [receiver, *node.args[:1]]
    return []


def strings(node, constants):
    """Returns the strings in a literal or a collection of literals, looking through the given constants."""
    match node:
        case ast.Constant(value=str(text)):
            return {text}
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return constants.get(name, set())
        case ast.Tuple(elts=parts) | ast.List(elts=parts) | ast.Set(elts=parts):
            pass
        case ast.Call(func=ast.Name(id="frozenset" | "set" | "tuple" | "list"), args=parts):
            pass
        case ast.BinOp():
            parts = [node.left, node.right]
        case ast.Starred():
            parts = [node.value]
        case _:
            parts = []
    return {text for part in parts for text in strings(part, constants)}


def constants_of(tree):
    """Returns the strings in each top-level constant of a module."""
    found = {}
    for node in tree.body:
        if isinstance(node, ast.Assign | ast.AnnAssign):
            target = node.targets[0] if isinstance(node, ast.Assign) else node.target
            if isinstance(target, ast.Name):
                found[target.id] = strings(node.value, found)
    return found


@cache
def module_constants(module):
    path = ROOT / (module.removeprefix("raftstorm.").replace(".", "/") + ".py")
    return constants_of(ast.parse(path.read_text())) if path.is_file() else {}


def compared_in_python(source):
    tree = ast.parse(source)
    nodes = list(ast.walk(tree))
    constants = constants_of(tree)
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("raftstorm."):
            for alias in node.names:
                if alias.name.isupper():
                    constants[alias.asname or alias.name] = module_constants(node.module).get(alias.name, set())
                else:
                    constants = module_constants(f"{node.module}.{alias.name}") | constants
    return {(part.lineno, text) for node in nodes for part in decisive_parts(node) for text in strings(part, constants)}


def compared_in_text(source):
    """Scripts and templates never request a fault, so any quoted name counts, and so does the key of an object."""
    words = re.compile(r"""["'`]([\w-]+)["'`]|[{,]\s*(\w+):""")
    lines = enumerate(source.splitlines(), 1)
    return {(number, quoted or key) for number, line in lines for quoted, key in words.findall(line)}


@cache
def compared_in_sources():
    scanners = {".py": compared_in_python, ".js": compared_in_text, ".j2": compared_in_text}
    paths = (path for package in PACKAGES for path in (ROOT / package).rglob("*") if path.suffix in scanners)
    return {path.relative_to(ROOT).as_posix(): scanners[path.suffix](path.read_text()) for path in paths}


@pytest.mark.heavy
@pytest.mark.parametrize("rule", RULES.values(), ids=RULES)
def test_names_are_compared_only_by_their_owners(rule):
    violations = [
        f"{path}:{line}: {name}"
        for path, compared in compared_in_sources().items()
        if not path.startswith(rule.owners)
        for line, name in sorted(compared)
        if name in rule.names
        and not any(path.startswith(prefix) and name in names for prefix, names in rule.homonyms.items())
    ]
    assert not violations, "\n".join(violations)


@pytest.mark.heavy
def test_the_scan_sees_the_table_for_old_histories():
    assert {"kill", "partition"} <= {name for _, name in compared_in_sources()["checkers/faults/effects.py"]}


@pytest.mark.parametrize(
    ("scan", "source", "is_comparison"),
    [
        (compared_in_python, 'event.f == "kill"', True),
        (compared_in_python, '"kill" not in kinds', True),
        (compared_in_python, 'kind in ("pause", "kill")', True),
        (compared_in_python, 'TEXT = {"kill": "was killed"}', True),
        (compared_in_python, 'kinds["kill"]', True),
        (compared_in_python, 'kinds.get("kill")', True),
        (compared_in_python, 'label.startswith("kill")', True),
        (compared_in_python, 'match kind:\n case "pause" | "kill": pass', True),
        (compared_in_python, 'KILL = "kill"\nCRASHES = frozenset({KILL}) | OTHERS\nCRASHES.isdisjoint(kinds)', True),
        (compared_in_python, 'set(kinds) & {"kill"}', True),
        (compared_in_python, "from raftstorm.harness.plugins.node.trigger_steps import ACTIONS as A\nx in A", True),
        (
            compared_in_python,
            "from raftstorm.harness.plugins.node import trigger_steps\nx in trigger_steps.ACTIONS",
            True,
        ),
        (compared_in_python, 'Begin("f1", "kill")', False),
        (compared_in_text, 'if (fault.kind === "kill") draw();', True),
        (compared_in_text, "const TONES = { kill: 1 };", True),
        (compared_in_text, "{% if row.kind in ('kill', 'pause') %}", True),
        (compared_in_text, "// drawn like a kill", False),
    ],
)
def test_what_counts_as_a_comparison(scan, source, is_comparison):
    assert ("kill" in {name for _, name in scan(source)}) == is_comparison
