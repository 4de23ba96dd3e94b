"""The tutorial in docs/guides/live.md works as printed. Run this module to update the responses in it."""

from __future__ import annotations

import asyncio
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from textual.events import Key

from raftstorm.harness.live.screen.app import LiveScreen
from raftstorm.results.storage.store import RunFolder
from tests.end_to_end.processes import finish, start, wait
from tests.harness.live.test_screen import ScreenDriver
from tests.harness.time_travel.simulator_driver import player
from tests.paths import manual_page

pytestmark = pytest.mark.processes

PAGE = manual_page("live.md")
SESSION = "$ raftstorm live --cluster sim "


def with_responses(page: str, folder: Path) -> str:
    """Returns the page with the current response below each command."""
    command = next(line for line in page.splitlines() if line.startswith(SESSION))
    words = [word.removeprefix("--") for word in shlex.split(command.removeprefix(SESSION))]
    options = {name: int(value) for name, value in zip(words[::2], words[1::2], strict=True)}
    with player(folder, **options) as simulation:
        return "\n".join(_lines(page, simulation.execute)) + "\n"


def _lines(page: str, execute) -> Iterator[str]:  # type: ignore[no-untyped-def]
    in_response = False
    for line in page.splitlines():
        if line.startswith("> "):
            yield line
            yield from execute(line.removeprefix("> ")).splitlines()
            in_response = True
        elif line.startswith("```") or not in_response:
            yield line
            in_response = False


def test_the_printed_responses_are_current(tmp_path: Path) -> None:
    page = PAGE.read_text()
    assert page.count("\n> ") > 20
    assert with_responses(page, tmp_path) == page


async def type_tutorial(folder: Path, page: str) -> None:
    """Types each command into the screen at 80x24, and waits until its whole response is visible."""
    app = LiveScreen(folder)
    async with app.run_test(size=(80, 24)) as pilot:
        screen = ScreenDriver(None, app, pilot)
        await screen.until("paused at")
        await pilot.press("?")
        assert "inject a fault" in await screen.until("send your own request")
        screen.picture("help")
        for command, response in re.findall(r"^> (.*)\n((?:(?!>|```).*\n)*)", page, re.MULTILINE):
            for character in command:
                app.post_message(Key(character, character))  # pilot.press would wait for an idle CPU after each key
            await pilot.press("enter")
            await screen.until("VALID" if command == "stop" else response, wrapped=True)
            screen.picture(command.split()[0])


def test_typing_the_tutorial_ends_in_a_valid_run(tmp_path: Path) -> None:
    page = PAGE.read_text()
    options = page.partition(SESSION)[2].partition("\n")[0].split()
    run = RunFolder(tmp_path / "results" / "runs" / "tutorial")
    process = start(tmp_path, "run", "--interactive", "--cluster", "sim", "--name", run.name, *options)
    try:
        wait((run.path / "door").exists, "the control socket", process)
        asyncio.run(type_tutorial(run.path, page))
    finally:
        process.terminate()
        finish(process)
    assert run.verdict()["verdict"] == "valid"
    started = [event for event in run.history().events if event.fault and event.type == "invoke"]
    assert [event.f for event in started if event.value["action"] == "begin"] == ["kill", "partition"]


if __name__ == "__main__":
    with TemporaryDirectory() as folder:
        PAGE.write_text(with_responses(PAGE.read_text(), Path(folder)))
