"""The live screen at 80x24, connected to a real control socket with a scripted run behind it.

Set RAFTSTORM_PICTURES to a directory to save screenshots as SVG.
"""

from __future__ import annotations

import asyncio
import html
import os
import re
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.harness.errors import BadInput
from raftstorm.harness.live.screen import panels
from raftstorm.harness.live.screen.app import LiveScreen

CHARACTER = 12.2
"""The width of a character in a screenshot."""
LAYOUT = re.compile(r"[\s▁-█]")
"""Matches white space and the scroll bar."""
NODES = ("n1", "n2", "n3", "n4", "n5")
WORDS = {
    "text": "",
    "verbs": ["partition", "kill", "clock", "cut", "undo", "heal", "load", "note", "status", "words", "stop"],
    "kinds": {"kill": ["one", "leader", "majority"], "partition": ["halves"], "clock": ["jump"]},
    "grouping": ["partition"],
    "nodes": [*NODES, "leader", "follower-1"],
    "load": 200.0,
}


def fault(name: str, text: str, **more: Any) -> dict[str, Any]:
    defaults = {"kind": "kill", "targets": [], "links": [], "since_s": 1.0, "until_s": 40.0}
    return {"fault": name, "text": text, **defaults, **more}


def status(**more: Any) -> dict[str, Any]:
    nodes = [{"name": name, "role": "follower", "term": 3, "commit": 512, "offset_s": 0.001} for name in NODES]
    nodes[1]["role"] = "leader"
    seconds = [
        {"at_s": at, "ok": 0 if 30 < at < 34 else 196, "failed": 9 if 30 < at < 34 else 0}
        | ({} if 30 < at < 34 else {"p50_ms": 12.4, "p99_ms": 900.0 if at == 34 else 61.0})
        for at in range(60)
    ]
    defaults = {"at_s": 61.0, "nodes": nodes, "faults": [], "drawn": True, "load": 200.0, "seconds": seconds}
    return {**defaults, "ok": 10_000, "not_ok": 27, "waiting": 3, **more}


class ScreenDriver:
    """Publishes events to a screen, reads its text and records the commands that it sends."""

    def __init__(self, server: ControlServer, app: LiveScreen, pilot: Any) -> None:
        self.server, self.app, self.pilot = server, app, pilot
        self.commands: list[str] = []

    def emit(self, event: str, text: str = "", **more: Any) -> None:
        self.server.publish({"event": event, "text": text, **more})

    def text(self) -> str:
        lines: dict[int, str] = {}
        for x, line, part in re.findall(r'x="([\d.]+)"[^>]*-line-(\d+)\)">(.*?)</text>', self.app.export_screenshot()):
            before = lines.get(int(line), "").ljust(round(float(x) / CHARACTER))
            lines[int(line)] = before + html.unescape(part).replace("\xa0", " ")
        return "\n".join(line for _, line in sorted(lines.items()))

    async def until(self, expected: str, *, wrapped: bool = False) -> str:
        """Waits until the text is visible and returns the whole screen."""
        for _ in range(250):
            await self.pilot.pause(0.02)
            text = self.text()
            if expected in text or (wrapped and LAYOUT.sub("", expected) in LAYOUT.sub("", text)):
                return text
        raise AssertionError(f"{expected!r} is never shown:\n{text}")

    async def until_sent(self, *expected: str) -> None:
        for _ in range(250):
            if self.commands == list(expected):
                return
            await self.pilot.pause(0.02)
        raise AssertionError(f"sent: {self.commands}")

    def picture(self, name: str) -> None:
        if folder := os.environ.get("RAFTSTORM_PICTURES"):
            Path(folder, f"{name}.svg").write_text(self.app.export_screenshot())


def run_screen(
    folder: Path, body: Callable[[ScreenDriver], Awaitable[None]], size: tuple[int, int] = (80, 24)
) -> LiveScreen:
    folder /= "session"
    folder.mkdir()

    async def run() -> LiveScreen:
        with ControlServer(folder) as server:
            app = LiveScreen(folder)
            async with app.run_test(size=size) as pilot:
                screen = ScreenDriver(server, app, pilot)

                async def handle(words: Sequence[str]) -> dict[str, Any]:
                    if list(words) == ["words"]:
                        return WORDS
                    if list(words) == ["status"]:
                        return {"text": "", "status": None}
                    screen.commands.append(" ".join(words))
                    if words[0] == "kil":
                        raise BadInput("Unknown command 'kil': did you mean 'kill'?")
                    return {"text": f"done: {' '.join(words)}"}

                server.enter_phase("main")
                server.set_handler(handle)
                await screen.until("main, ")  # status events are lost until the screen subscribes
                await body(screen)
                return app

    return asyncio.run(run())


def test_the_screen_shows_all_panels(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        faults = [
            fault("h1", "n3 killed, pid 412", targets=["n3"]),
            fault(
                "h2",
                "n1 and n2 no longer hear each other",
                kind="partition",
                effects=["cuts-links"],
                links=["n1->n2", "n2->n1"],
            ),
            fault("h3", "n4->n5: delay_s 0.1", kind="packets", links=["n4->n5"], until_s=None),
        ]
        now = status(faults=faults)
        now["nodes"][2] = {"name": "n3", "role": None}
        now["nodes"][3]["offset_s"] = -30.0
        await screen.until("main")
        screen.emit("fault", "n3 killed, pid 412", at_s=58.2, fault="h1", action="begin", outcome="ok")
        screen.emit("quiet", "no write succeeds, 201 ms after the kill", at_s=58.4, after_ms=201)
        screen.emit("answers", "writes resume after a gap of 560 ms", at_s=58.8, after_ms=583)
        screen.emit("travel", "back to 12 s", at_s=59.0)
        screen.emit("status", status=now)
        text = await screen.until("58.80 s  writes resume")
        text = await screen.until("n2 leads term 3")
        lines = text.split("\n")
        assert next(line for line in lines if "n2   ★ leader" in line)
        assert next(line for line in lines if "n3   ✗ no response" in line and "h1" in line)
        assert next(line for line in lines if "n4" in line and "-30.0 s" in line).rstrip().endswith("~")
        assert next(line for line in lines if "n1     follower" in line).split()[-4:] == ["✗", "·", "·", "·"]
        assert "until undone" in text
        assert "59.00 s  back to 12 s" in text
        assert "196/s" in text
        assert "12 ms" in text
        assert "61 ms" in text
        assert "F10 stop" in lines[-1]
        screen.picture("glance")

    run_screen(tmp_path, body)


@pytest.mark.heavy
def test_function_keys_send_commands(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        screen.emit("status", status=status())
        await screen.until("leads")
        await screen.pilot.press("f2", "f3", "f4", "f5", "f6", "f10", "?")
        await screen.until_sent("kill leader", "isolate leader", "undo", "heal", "load 0", "stop", "help")
        screen.commands.clear()
        screen.emit("status", status=status(load=0))
        await screen.until("clients paused")
        await screen.pilot.press("f6")
        await screen.until_sent("load 200.0")

    run_screen(tmp_path, body)


@pytest.mark.heavy
def test_typed_text_is_never_a_shortcut(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        await screen.pilot.press(*"look", "enter", *"kpuUnsbq ", "escape", "k", "escape", *"> ok?", "enter")
        await screen.until_sent("look", "ok?")

    run_screen(tmp_path, body)


@pytest.mark.heavy
def test_a_slow_fault_shows_progress(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        applied = asyncio.Event()

        async def slow(words: Sequence[str]) -> dict[str, Any]:
            await applied.wait()
            return {"text": "n2 killed", "status": None}

        screen.server.set_handler(slow)
        await screen.pilot.press("f2")
        await screen.until("in progress: kill leader (")
        applied.set()
        assert "in progress" not in await screen.until("n2 killed")

    run_screen(tmp_path, body)


@pytest.mark.heavy
def test_commands_are_completed_and_remembered(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        screen.emit("status", status=status(faults=[fault("h7", "n3 killed")]))
        await screen.until("h7")
        await screen.pilot.press("k", "i")
        await screen.until("\n kill")
        await screen.pilot.press("tab", "l", "tab")
        await screen.until("> kill leader")
        screen.picture("typing")
        await screen.pilot.press("enter", *"undo ", "tab", "enter")
        await screen.until_sent("kill leader", "undo h7")
        await screen.pilot.press("up", "up", "enter")
        await screen.until_sent("kill leader", "undo h7", "kill leader")
        await screen.pilot.press(*"kil x", "enter")
        await screen.until("✗ Unknown command 'kil': did you mean 'kill'?")

    run_screen(tmp_path, body)


@pytest.mark.heavy
def test_simulator_shortcuts_and_rewinding(tmp_path, monkeypatch):
    monkeypatch.setitem(WORDS, "verbs", [*WORDS["verbs"], "run", "step", "back"])

    async def body(screen: ScreenDriver) -> None:
        screen.emit("status", status=status(at_s=4.5))
        await screen.until("main 4.500 s")
        await screen.until("run 1s")
        await screen.pilot.press("f6", "f7", "f8", "f2")
        await screen.until_sent("run 1s", "step", "back", "kill leader")
        screen.emit("note", "note: earlier", at_s=4.0)
        screen.emit("finding", "two leaders", at_s=5.0)
        await screen.until("✗ VIOLATION: two leaders")
        screen.emit("back", "rewound to 4.500 s", at_s=4.5)
        text = await screen.until("rewound to 4.500 s")
        assert "earlier" in text
        assert "two leaders" not in text

    run_screen(tmp_path, body)


def test_an_anomaly_stays_visible(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        screen.emit("contradiction", "r3: n2 read 4, which was overwritten by then", at_s=12.0)
        for number in range(40):
            screen.emit("note", f"note: {number}", at_s=13.0)
        await screen.until("note: 39")
        assert "✗ ANOMALY: r3: n2 read 4" in screen.text()
        screen.picture("contradiction")

    run_screen(tmp_path, body)


def test_joining_shows_past_events(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        await screen.until("before any client")

    async def run() -> None:
        with ControlServer(tmp_path) as server:
            server.enter_phase("main")
            server.publish({"event": "note", "text": "note: before any client", "at_s": 3.0})
            app = LiveScreen(tmp_path)
            async with app.run_test(size=(80, 24)) as pilot:
                await body(ScreenDriver(server, app, pilot))

    asyncio.run(run())


def test_the_verdict_stays_until_quit(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        summary = "✓ VALID, seed 1: results/runs/a\n\nReport: results/runs/a/report.html"
        screen.emit("end", "valid", verdict="valid", run="results/runs/a", summary=summary)
        await screen.until("Report: results/runs/a/report.html")
        screen.picture("verdict")
        await screen.pilot.press("q")
        assert screen.app.return_code == 0

    app = run_screen(tmp_path, body)
    assert app.end is not None
    assert not app.lost


def test_markup_is_escaped(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        screen.emit("note", "note: [bold]a[/bold] [/x] \x1b[31m", at_s=1.0)
        screen.emit("contradiction", "[red]b[/x]")
        text = await screen.until("[red]b[/x]")
        assert "[bold]a[/bold] [/x] \\u001b[31m" in text

    run_screen(tmp_path, body)


def test_the_log_rewraps_on_resize(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        screen.emit("note", f"note: {'word ' * 20}end", at_s=1.0)
        await screen.until("word end")
        await screen.pilot.resize_terminal(60, 24)
        text = await screen.until("end")
        assert text.count("word") == 20

    run_screen(tmp_path, body, (160, 24))


@pytest.mark.heavy
def test_the_prompt_stays_visible(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        now = status(faults=[fault(f"h{number}", "x" * 300) for number in range(12)])
        now["nodes"] += [{"name": f"n{number}", "role": None} for number in range(6, 10)]
        screen.emit("status", status=now)
        screen.emit("contradiction", "word " * 100)
        await screen.until("ANOMALY")
        screen.picture("full")
        await screen.pilot.press("k")
        assert (await screen.until("\n kill")).split("\n")[-2:] == [" > k", " kill"]

    run_screen(tmp_path, body)


def test_completions_appear_if_typing_began_before_the_words_arrived(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        await screen.pilot.press("k")
        await screen.until("Enter: run")
        screen.emit("status", status=status())  # the first status makes the screen request the words
        await screen.until("\n kill")

    run_screen(tmp_path, body)


def test_missing_fields_are_blank(tmp_path):
    async def body(screen: ScreenDriver) -> None:
        nodes = [{"name": "a-node", "role": "follower"}, {"name": "b", "role": "leader", "term": None, "commit": None}]
        screen.emit("status", status={"at_s": 2.0, "nodes": nodes, "faults": [], "seconds": []})
        text = await screen.until("\n a-node")
        assert next(line for line in text.split("\n") if line.startswith(" a-node")).split() == [
            "a-node",
            "follower",
            "·",
        ]

    run_screen(tmp_path, body)


@pytest.mark.heavy
@pytest.mark.parametrize("size", [(40, 12), (200, 60)])
def test_other_terminal_sizes(tmp_path, size):
    async def body(screen: ScreenDriver) -> None:
        screen.emit("status", status=status(faults=[fault(f"h{number}", "x" * 300) for number in range(12)]))
        await screen.until("leads")

    run_screen(tmp_path, body, size)


def test_the_node_table_omits_what_a_system_does_not_report() -> None:
    nodes = [{"name": name, "role": "leader", "term": 0, "commit": 0} for name in ("one", "two")]
    status = {"nodes": nodes, "faults": []}
    assert not {"term", "commit", "0"} & set(panels.nodes(status, 80).plain.split())
    groups = {"a": {"members": ["one", "two"], "leaders": ["one"]}, "b": {"members": ["two"], "leaders": ["two"]}}
    _, one, two = panels.nodes(status | {"groups": groups}, 80).plain.splitlines()
    assert (" a " in one, " leads 1 of 2 " in two) == (True, True)
