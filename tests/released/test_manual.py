"""A program that follows the last release's manual still works, unless upgrading.md names what was removed."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tests.paths import DOCS, manual_page
from tests.released.record_manual import command_words, format_words, load_example, plugin_words, python_words

MANUAL = json.loads(Path(__file__).with_name("manual.json").read_text())


def announced_removals() -> set[str]:
    """Returns the names in the first column of the table of removed names."""
    table = manual_page("upgrading.md").read_text("utf-8").partition("## Removed names")[2]
    first_column = " ".join(re.findall(r"^\| (.*?) \|", table, re.MULTILINE))
    return set(re.findall(r"`(.*?)`", first_column))


@pytest.mark.heavy
def test_what_the_manual_showed_still_works(tmp_path: Path) -> None:
    announced = announced_removals()
    current = command_words() | plugin_words()
    broken = []
    for name, shown in MANUAL["words"].items():
        owner = name.rpartition(".")[2]
        try:
            words = current[name] if name in current else python_words(name)
        except (ImportError, AttributeError, ValueError):
            if not any(name.endswith(f".{each}") for each in announced):
                broken.append(f"{name} is gone")
            continue
        missing = set(shown.split()).difference(words)
        broken += [f"{name} has no {word}" for word in missing if announced.isdisjoint({word, f"{owner}.{word}"})]
    for number, (name, source) in enumerate(MANUAL["examples"].items()):
        folder = tmp_path / str(number)
        folder.mkdir()
        try:
            load_example(source, folder)
        except Exception as error:
            broken.append(f"the example in {name} raises {error!r}")
    assert not broken, "\n".join(broken)


def test_formats_and_protocols_keep_their_fields() -> None:
    announced = announced_removals()
    current = format_words(DOCS)
    lost = {}
    for page, shown in MANUAL["formats"].items():
        if missing := set(shown.split()).difference(current.get(page, ()), announced):
            lost[page] = sorted(missing)
    assert lost == {}
