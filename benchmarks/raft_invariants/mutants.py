"""Plays the scenarios in virtual time on mechanical mutants of the textbook server, each until its first violation.

    python -m benchmarks.raft_invariants.mutants [NUMBER ...] [--nodes 5] [--seed 1] [--scenario all] [--list]

A mutant deletes one statement, drops one operand of `and`, `or`, `min` or `max`, moves one comparison by one, or fixes
one condition. Nobody chose them, so the survivors show what the scenarios cannot see. survivors.toml explains each.
Number 0 is the correct server. With a snapshot every 25 entries, no follower is ever more than one batch behind. So a
survivor plays the scenarios about stale logs again, with rare snapshots.
"""

import argparse
import ast
import copy
import json
import os
import resource
import tomllib
from collections import Counter
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NoReturn

import pytest

from benchmarks.raft_invariants import textbook
from raftstorm.checkers.raft.scenario_log import Ending
from raftstorm.harness.scenarios.player import ScenarioPlayer
from tests.command import command_output
from tests.harness.scenarios import virtual_textbook
from tests.virtual_time import use_virtual_time

LEFT_ALONE = {"__init__", "status", "execute", "send", "reset_timer", "last", "term_at"}
NEIGHBOURS = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}
RARE_SNAPSHOTS = ["--param=snapshot_every=1000", "--scenario=follower-commit-bound,short-stale-log,long-stale-log"]
CPU_S, MEMORY_BYTES = 150, 4 << 30
"""A mutant may loop for ever."""


class WithoutMistakes(ast.NodeTransformer):
    """Removes the server's deliberate mistakes."""

    def visit_Compare(self, node):
        if ast.unparse(node.left).strip("()").endswith("self.bug"):
            return ast.Constant(isinstance(node.ops[0], ast.NotEq))
        return self.generic_visit(node)

    def visit_BoolOp(self, node):
        self.generic_visit(node)
        neutral = isinstance(node.op, ast.And)
        if any(isinstance(each, ast.Constant) and each.value is (not neutral) for each in node.values):
            return node if isinstance(node.values[0], ast.NamedExpr) else ast.Constant(not neutral)
        node.values = [each for each in node.values if not (isinstance(each, ast.Constant) and each.value is neutral)]
        return node if len(node.values) > 1 else node.values[0] if node.values else ast.Constant(neutral)

    def visit_UnaryOp(self, node):
        self.generic_visit(node)
        is_constant = isinstance(node.op, ast.Not) and isinstance(node.operand, ast.Constant)
        return ast.Constant(not node.operand.value) if is_constant else node

    def visit_If(self, node):
        self.generic_visit(node)
        return (node.body if node.test.value else node.orelse) if isinstance(node.test, ast.Constant) else node

    def visit_IfExp(self, node):
        return self.visit_If(node)


def _without_effects(node: ast.Expr | ast.Assign | ast.AugAssign) -> Iterator[ast.AST]:
    if not isinstance(node, ast.Assign) or not isinstance(node.targets[0], ast.Name | ast.Tuple):
        yield ast.Pass()
    elif isinstance(node.targets[0], ast.Tuple) and isinstance(node.value, ast.Tuple):
        for at, target in enumerate(node.targets[0].elts):
            if isinstance(target, ast.Attribute):
                new = copy.deepcopy(node)
                del new.targets[0].elts[at], new.value.elts[at]
                yield new


def replacements(node: object) -> Iterator[ast.AST]:
    if isinstance(node, ast.Expr | ast.Assign | ast.AugAssign) and not isinstance(node.value, ast.Constant):
        yield from _without_effects(node)
    elif isinstance(node, ast.BoolOp) and not isinstance(node.values[0], ast.NamedExpr):
        for at in range(len(node.values)):
            rest = node.values[:at] + node.values[at + 1 :]
            yield rest[0] if len(rest) == 1 else ast.BoolOp(node.op, rest)
    elif isinstance(node, ast.Call) and getattr(node.func, "id", "") in ("min", "max") and len(node.args) == 2:
        yield from node.args
    elif isinstance(node, ast.Compare) and len(node.ops) == 1 and type(node.ops[0]) in NEIGHBOURS:
        yield ast.Compare(node.left, [NEIGHBOURS[type(node.ops[0])]()], node.comparators)
    elif isinstance(node, ast.keyword) and node.arg == "sync":
        yield ast.keyword("sync", ast.Constant(False))
    elif isinstance(node, ast.If) and not isinstance(node.test, ast.BoolOp) and not node.orelse:
        yield ast.If(ast.Constant(True), node.body, [])


def _put(parent: ast.AST, field: str, at: int, node: ast.AST) -> None:
    if isinstance(siblings := getattr(parent, field), list):
        siblings[at] = node
    else:
        setattr(parent, field, node)


def mutants() -> Iterator[tuple[str, str]]:
    """Yields each mutant's description, and the source of its class."""
    tree = ast.parse(Path(textbook.__file__).read_text())
    [raft] = [WithoutMistakes().visit(each) for each in tree.body if getattr(each, "name", "") == "Raft"]
    yield "the correct server", ast.unparse(raft)
    methods = [each for each in raft.body if isinstance(each, ast.FunctionDef) and each.name not in LEFT_ALONE]
    for name, parent in [(each.name, parent) for each in methods for parent in ast.walk(each)]:
        for field, value in ast.iter_fields(parent):
            for at, old in enumerate(value if isinstance(value, list) else [value]):
                for new in replacements(old):
                    _put(parent, field, at, ast.copy_location(new, old))
                    source = ast.unparse(ast.fix_missing_locations(raft))
                    _put(parent, field, at, old)
                    yield f"{name}: {' -> '.join(ast.unparse(x).splitlines()[0] for x in (old, new))}", source


def _play(source: str, options: list[str], result: int) -> NoReturn:
    """Runs in a child process, which ends at the first violation."""

    def end(outcome: str, text: str) -> NoReturn:
        os.write(result, json.dumps([outcome, text[:200]]).encode())
        os._exit(0)

    async def play_one(player, play, play_one=ScenarioPlayer._play_one):
        try:
            await play_one(player, play)
        finally:
            if play.outcome is Ending.VIOLATED:
                end("violated", f"{play.name}, after {play.end / 1e9:.0f} s: {play.text}")

    resource.setrlimit(resource.RLIMIT_CPU, (CPU_S, CPU_S))
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES, MEMORY_BYTES))
    exec(source, scope := dict(vars(textbook)))
    use_virtual_time(patches := pytest.MonkeyPatch())
    virtual_textbook.use_textbook_backend(patches)
    patches.setattr(virtual_textbook, "Raft", scope["Raft"])
    patches.setattr(textbook, "Raft", scope["Raft"])
    patches.setattr(ScenarioPlayer, "_play_one", play_one)
    options = ["--system", virtual_textbook.__file__, "--cluster=local", "--runs=1", "--jobs=1", "--json", *options]
    code, out, error = command_output("run", *options)
    if code == 3:
        end("did not start", error.strip().splitlines()[-1])
    if code:
        end("violated" if code == 1 else "no verdict", f"exit code {code}")
    end("survived", f"{sum(each['outcome'] == Ending.PASSED for each in json.loads(out)['scenarios'])} passed")


def play(source: str, options: list[str]) -> list[str]:
    """Returns the outcome, and a description."""
    reading, writing = os.pipe()
    with TemporaryDirectory() as folder, chdir(folder), open(reading, "rb") as result:
        if not (child := os.fork()):
            try:
                _play(source, options, writing)
            finally:
                os._exit(1)
        os.close(writing)
        os.waitpid(child, 0)
        return json.loads(result.read() or '["no verdict", "the server used up its CPU time or memory"]')


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("numbers", type=int, nargs="*")
    for name, default in {"nodes": "5", "seed": "1", "scenario": "all"}.items():
        parser.add_argument(f"--{name}", default=default)
    parser.add_argument("--list", action="store_true")
    given, every, counts = parser.parse_intermixed_args(), [*mutants()], Counter()
    reasons = tomllib.loads(Path(__file__).with_name("survivors.toml").read_text())
    for number in given.numbers or range(len(every)):
        name, source = every[number]
        if given.list:
            print(number, name)
            continue
        options = [f"--{each}={getattr(given, each)}" for each in ("nodes", "seed", "scenario")]
        outcome, text = play(source, options)
        if outcome == "survived":
            outcome, text = play(source, [*options, *RARE_SNAPSHOTS * (given.scenario == "all")])
        if outcome in ("survived", "no verdict") and number:
            label = next((label for label, own in reasons.items() if str(number) in own), "unexplained")
            outcome, text = f"{outcome} ({label})", reasons.get(label, {}).get(str(number), text)
        counts[outcome] += bool(number)
        print(number, name, outcome, text, sep=" | ", flush=True)
    print("; ".join(f"{count} {outcome}" for outcome, count in sorted(counts.items()) if count))


if __name__ == "__main__":
    main()
