"""The story at the beginning of docs/guides/live.md: every command in it, and what it shows.

`python -m tests.harness.live.virtual.test_story` writes what it shows now.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.harness.live.virtual.simulation import player
from tests.paths import manual_page

PAGE = manual_page("live.md")
SESSION = "$ raftstorm live --cluster sim "


def told(page: str, folder: Path) -> str:
    """The page with what its commands answer now: each stands after a "> ", in a block, and its answer below it."""
    start = next(line for line in page.splitlines() if line.startswith(SESSION))
    words = [word.removeprefix("--") for word in shlex.split(start.removeprefix(SESSION))]
    options = {name: int(value) for name, value in zip(words[::2], words[1::2], strict=True)}
    with player(folder, **options) as simulation:
        return "\n".join(_told(page, simulation.say)) + "\n"


def _told(page: str, say) -> Iterator[str]:  # type: ignore[no-untyped-def]
    answered = False
    for line in page.splitlines():
        if line.startswith("> "):
            yield line
            yield from say(line.removeprefix("> ")).splitlines()
            answered = True
        elif line.startswith("```") or not answered:
            yield line
            answered = False


def test_the_story_shows_what_happens(tmp_path: Path) -> None:
    page = PAGE.read_text()
    assert page.count("\n> ") > 20
    assert told(page, tmp_path) == page


if __name__ == "__main__":
    with TemporaryDirectory() as folder:
        PAGE.write_text(told(PAGE.read_text(), Path(folder)))
