"""Records what the user's manual of the installed raftstorm shows, for test_manual.py.

Run it in the checkout of a release: `python -m tests.released.record_manual > tests/released/manual.json`.
"""

from __future__ import annotations

import inspect
import json
import re
import tempfile
from collections.abc import Iterator
from importlib.metadata import entry_points
from pathlib import Path
from pkgutil import resolve_name
from runpy import run_path
from typing import Any

import click

from raftstorm.harness import plugins
from raftstorm.harness.cli.app import cli
from raftstorm.harness.cli.manual import with_tables

PLUGIN_GROUPS = ("raftstorm.backends", "raftstorm.faults", "raftstorm.systems", "raftstorm.workloads")
FORMAT_PAGES = (
    "internals/*-format.md",
    "internals/*-protocol.md",
    "guides/client-programs.md",
    "reference/nightly-reference.md",
)
"""The pages with stored formats and protocols, which are promises wherever the manual has them."""
FIELD = re.compile(r"""`([a-z][\w-]*)`|"([a-z][\w-]*)" ?:|^\| ([a-z][\w-]*) \|""", re.MULTILINE)
"""A name in code font, a key in an example of JSON, or a single word in the first column of a table."""
IMPORT = re.compile(r"^ *from (raftstorm[\w.]*) import (.+)$", re.MULTILINE)
MENTION = re.compile(r"`(raftstorm(?:\.\w+)+)")
API_DIRECTIVE = re.compile(r"^::: (\S+)$", re.MULTILINE)
PYTHON_BLOCK = re.compile(r"^```python[^\n]*\n(.*?)^```", re.MULTILINE | re.DOTALL)


def command_words(command: click.Command = cli, name: str = "raftstorm") -> dict[str, list[str]]:
    """Maps each command to its options."""
    options = [each for each in command.params if isinstance(each, click.Option)]
    words = {name: [flag for option in options for flag in (*option.opts, *option.secondary_opts)]}
    if isinstance(command, click.Group):
        context = click.Context(command)
        for inner in command.list_commands(context):
            words |= command_words(command.get_command(context, inner), f"{name} {inner}")
    return words


def plugin_words() -> dict[str, list[str]]:
    """Maps each entry point group to the names in it."""
    return {group: sorted(entry_points(group=group).names) for group in PLUGIN_GROUPS}


def format_pages(docs: Path) -> list[Path]:
    return sorted(path for pattern in FORMAT_PAGES for path in docs.glob(pattern))


def format_words(docs: Path) -> dict[str, list[str]]:
    """Maps each page with a format or a protocol to its fields and values, including those of generated tables."""
    words = {}
    for path in format_pages(docs):
        matches = FIELD.finditer(with_tables(path.read_text()))
        words[path.stem] = sorted({match[match.lastindex] for match in matches})
    return words


def python_words(name: str) -> list[str]:
    """Returns the parameters of a function, or the public members of a class. Raises if nothing has that name."""
    value = resolve_name(name)
    if inspect.isfunction(value) or inspect.ismethod(value):
        return [each for each in inspect.signature(value).parameters if each != "self"]
    if not inspect.isclass(value):
        return []
    ours = [base for base in value.__mro__ if _is_ours(base)]
    members = {member for base in ours for member in (*vars(base), *inspect.get_annotations(base))}
    return sorted(member for member in members if not member.startswith("_"))


def load_example(source: str, folder: Path) -> None:
    """Runs an example's definitions, and loads it as a system if it has a client. Raises if that fails."""
    path = folder / "example.py"
    path.write_text(source)
    defined = [each for each in run_path(str(path)).values() if getattr(each, "__module__", "") == "<run_path>"]
    if any(inspect.isclass(each) and issubclass(each, resolve_name("raftstorm.client.Client")) for each in defined):
        plugins.load("system", str(path))


def _is_ours(value: Any) -> bool:
    return (inspect.isclass(value) or inspect.isfunction(value)) and value.__module__.startswith("raftstorm")


def _api_names(name: str) -> Iterator[str]:
    """Yields what the API page lists for a module, a class or a function."""
    yield name
    value = resolve_name(name)
    if inspect.ismodule(value):
        defined = [key for key, each in vars(value).items() if _is_ours(each) and each.__module__ == name]
        members = getattr(value, "__all__", defined)
    elif inspect.isclass(value):
        members = [key for key, each in vars(value).items() if inspect.isfunction(each)]
    else:
        members = []
    for member in members:
        if not member.startswith("_"):
            yield from _api_names(f"{name}.{member}")


def _shown_names(text: str) -> set[str]:
    names = {*MENTION.findall(text)} - {*PLUGIN_GROUPS, "raftstorm.toml"}
    for module, imported in IMPORT.findall(text):
        names |= {f"{module}.{each.split()[0]}" for each in imported.split(",")}
    return names.union(*map(_api_names, API_DIRECTIVE.findall(text)))


def _is_complete(source: str) -> bool:
    """Returns False for an excerpt, and for an example that needs a library which is not installed."""
    with tempfile.TemporaryDirectory() as folder:
        try:
            load_example(source, Path(folder))
        except Exception:
            return False
    return True


def record(checkout: Path) -> dict[str, Any]:
    docs = checkout / "docs"
    pages = sorted(
        {checkout / "README.md", *docs.glob("guides/*.md"), *docs.glob("reference/*.md"), *format_pages(docs)}
    )
    files = {path: path.read_text() for path in (*pages, *sorted(docs.glob("examples/**/*.py")))}
    names = sorted(_shown_names("\n".join(files.values())))
    examples = {}
    for path, text in files.items():
        for number, source in enumerate(PYTHON_BLOCK.findall(text) if path in pages else [text], start=1):
            if IMPORT.search(source) and _is_complete(source):
                examples[f"{path.relative_to(checkout)}, {number}"] = source
    words = command_words() | plugin_words() | {name: python_words(name) for name in names}
    return {
        "words": {name: " ".join(each) for name, each in words.items()},
        "formats": {page: " ".join(each) for page, each in format_words(docs).items()},
        "examples": examples,
    }


if __name__ == "__main__":
    print(json.dumps(record(Path()), indent=0))
