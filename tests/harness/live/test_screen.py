"""The screen, driven by Textual's own pilot at 80x24, before a real door behind which the test stands.

`RAFTSTORM_PICTURES=FOLDER pytest -n 0 tests/harness/live/test_screen.py` writes what was seen as SVG.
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

from raftstorm.harness.errors import BadInput
from raftstorm.harness.live.door import Door
from raftstorm.harness.live.screen.app import LiveScreen

CHARACTER = 12.2
"""How wide one is in a picture."""
NODES = ("n1", "n2", "n3", "n4", "n5")
WORDS = {
    "text": "",
    "verbs": ["partition", "kill", "clock", "cut", "undo", "heal", "load", "note", "status", "words", "stop"],
    "kinds": {"kill": ["one", "leader", "majority"], "partition": ["halves"], "clock": ["jump"]},
    "nodes": [*NODES, "leader", "follower-1"],
    "load": 200.0,
}


def fault(name: str, text: str, **more: Any) -> dict[str, Any]:
    usual = {"kind": "kill", "targets": [], "links": [], "since_s": 1.0, "until_s": 40.0}
    return {"fault": name, "text": text, **usual, **more}


def status(**more: Any) -> dict[str, Any]:
    nodes = [{"name": name, "role": "follower", "term": 3, "commit": 512, "offset_s": 0.001} for name in NODES]
    nodes[1]["role"] = "leader"
    seconds = [
        {"at_s": at, "ok": 0 if 30 < at < 34 else 196, "failed": 9 if 30 < at < 34 else 0}
        | ({} if 30 < at < 34 else {"p50_ms": 12.4, "p99_ms": 900.0 if at == 34 else 61.0})
        for at in range(60)
    ]
    usual = {"at_s": 61.0, "nodes": nodes, "faults": [], "drawn": True, "load": 200.0, "seconds": seconds}
    return {**usual, "ok": 10_000, "not_ok": 27, "waiting": 3, **more}


class Seen:
    """A screen, what is said at its door, and what a person would do and see."""

    def __init__(self, door: Door, app: LiveScreen, pilot: Any) -> None:
        self.door, self.app, self.pilot = door, app, pilot
        self.said: list[str] = []

    def tell(self, event: str, text: str = "", **more: Any) -> None:
        self.door.tell({"event": event, "text": text, **more})

    def text(self) -> str:
        lines: dict[int, str] = {}
        for x, line, part in re.findall(r'x="([\d.]+)"[^>]*-line-(\d+)\)">(.*?)</text>', self.app.export_screenshot()):
            before = lines.get(int(line), "").ljust(round(float(x) / CHARACTER))
            lines[int(line)] = before + html.unescape(part).replace("\xa0", " ")
        return "\n".join(line for _, line in sorted(lines.items()))

    async def until(self, wanted: str) -> str:
        """What is shown, once that is there."""
        for _ in range(250):
            await self.pilot.pause(0.02)
            if wanted in (text := self.text()):
                return text
        raise AssertionError(f"{wanted!r} is never shown:\n{text}")

    async def until_said(self, *wanted: str) -> None:
        for _ in range(250):
            if self.said == list(wanted):
                return
            await self.pilot.pause(0.02)
        raise AssertionError(f"said: {self.said}")

    def picture(self, name: str) -> None:
        if folder := os.environ.get("RAFTSTORM_PICTURES"):
            Path(folder, f"{name}.svg").write_text(self.app.export_screenshot())


def shown(folder: Path, body: Callable[[Seen], Awaitable[None]], size: tuple[int, int] = (80, 24)) -> LiveScreen:
    folder /= "session"
    folder.mkdir()

    async def run() -> LiveScreen:
        with Door(folder) as door:
            app = LiveScreen(folder)
            async with app.run_test(size=size) as pilot:
                seen = Seen(door, app, pilot)

                async def obey(words: Sequence[str]) -> dict[str, Any]:
                    if list(words) == ["words"]:
                        return WORDS
                    if list(words) == ["status"]:
                        return {"text": "", "status": None}
                    seen.said.append(" ".join(words))
                    if words[0] == "kil":
                        raise BadInput("'kil' means nothing here: did you mean 'kill'?")
                    return {"text": f"done: {' '.join(words)}"}

                door.enter("main")
                door.steered_by(obey)
                await seen.until("main, ")  # what is told before it listens, and is of that moment alone, is lost
                await body(seen)
                return app

    return asyncio.run(run())


def test_everything_is_there_at_a_glance(tmp_path):
    async def body(seen: Seen) -> None:
        faults = [
            fault("h1", "n3 killed, pid 412 is gone", targets=["n3"]),
            fault("h2", "n1 and n2 no longer hear each other", kind="partition", links=["n1->n2", "n2->n1"]),
            fault("h3", "n4->n5: delay_s 0.1", kind="packets", links=["n4->n5"], until_s=None),
        ]
        now = status(faults=faults)
        now["nodes"][2] = {"name": "n3", "role": None}
        now["nodes"][3]["offset_s"] = -30.0
        await seen.until("main")
        seen.tell("fault", "n3 killed, pid 412 is gone", at_s=58.2, fault="h1", action="begin", outcome="ok")
        seen.tell("quiet", "clients get no answers, 201 ms after the kill", at_s=58.4, after_ms=201)
        seen.tell("answers", "clients get answers again, after 560 ms without", at_s=58.8, after_ms=583)
        seen.tell("travel", "back to 12 s", at_s=59.0)
        seen.tell("status", status=now)
        text = await seen.until("+583 ms  first answer")
        text = await seen.until("n2 leads term 3")
        lines = text.split("\n")
        assert next(line for line in lines if "n2   ★ leader" in line)
        assert next(line for line in lines if "n3   ✗ no answer" in line and "h1" in line)
        assert next(line for line in lines if "n4" in line and "-30.0 s" in line).rstrip().endswith("~")
        assert next(line for line in lines if "n1     follower" in line).split()[-4:] == ["✗", "·", "·", "·"]
        assert "until undone" in text
        assert "59.00 s  back to 12 s" in text
        assert "196/s" in text
        assert "12 ms" in text
        assert "61 ms" in text
        assert "F10 stop" in lines[-1]
        seen.picture("glance")

    shown(tmp_path, body)


def test_single_keys_do_the_common_things(tmp_path):
    async def body(seen: Seen) -> None:
        seen.tell("status", status=status())
        await seen.until("leads")
        await seen.pilot.press("k", "p", "u", "U", "space", "f10")
        await seen.until_said("kill leader", "cut leader", "undo", "heal", "load 0", "stop")
        seen.tell("status", status=status(load=0))
        await seen.until("clients pause")
        await seen.pilot.press("space", "n", *"odd", "enter")
        await seen.until_said("kill leader", "cut leader", "undo", "heal", "load 0", "stop", "load 200.0", "note odd")

    shown(tmp_path, body)


def test_commands_are_completed_and_remembered(tmp_path):
    async def body(seen: Seen) -> None:
        seen.tell("status", status=status(faults=[fault("h7", "n3 killed")]))
        await seen.until("h7")
        await seen.pilot.press("enter", "k", "i")
        await seen.until("\n kill")
        await seen.pilot.press("tab", "l", "tab")
        await seen.until(["kill leader", "for ", "hold"][0])
        seen.picture("typing")
        await seen.pilot.press("enter", "enter", *"undo ", "tab", "enter")
        await seen.until_said("kill leader", "undo h7")
        await seen.pilot.press("colon", "up", "up", "escape", "colon", "up", "up", "enter")
        await seen.until_said("kill leader", "undo h7", "kill leader")
        await seen.pilot.press("enter", *"kil x", "enter")
        await seen.until("✗ 'kil' means nothing here: did you mean 'kill'?")

    shown(tmp_path, body)


def test_where_time_stands_still_keys_let_it_pass_and_go_back(tmp_path, monkeypatch):
    monkeypatch.setitem(WORDS, "verbs", [*WORDS["verbs"], "run", "step", "back"])

    async def body(seen: Seen) -> None:
        seen.tell("status", status=status(at_s=4.5))
        await seen.until("main 4.500 s")
        await seen.until("run 1s")
        await seen.pilot.press("space", "s", "b", "k")
        await seen.until_said("run 1s", "step", "back", "kill leader")
        seen.tell("note", "note: earlier", at_s=4.0)
        seen.tell("finding", "two leaders", at_s=5.0)
        await seen.until("✗ FINDING: two leaders")
        seen.tell("back", "it is 4.500 s again", at_s=4.5)
        text = await seen.until("it is 4.500 s again")
        assert "earlier" in text
        assert "two leaders" not in text

    shown(tmp_path, body)


def test_a_contradiction_stays_in_sight(tmp_path):
    async def body(seen: Seen) -> None:
        seen.tell("contradiction", "r3: n2 read 4, which was overwritten by then", at_s=12.0)
        for number in range(40):
            seen.tell("note", f"note: {number}", at_s=13.0)
        await seen.until("note: 39")
        assert "✗ CONTRADICTION: r3: n2 read 4" in seen.text()
        seen.picture("contradiction")

    shown(tmp_path, body)


def test_who_joins_later_sees_what_happened_before(tmp_path):
    async def body(seen: Seen) -> None:
        await seen.until("before anybody came")

    async def run() -> None:
        with Door(tmp_path) as door:
            door.enter("main")
            door.tell({"event": "note", "text": "note: before anybody came", "at_s": 3.0})
            app = LiveScreen(tmp_path)
            async with app.run_test(size=(80, 24)) as pilot:
                await body(Seen(door, app, pilot))

    asyncio.run(run())


def test_the_verdict_is_shown_until_somebody_leaves(tmp_path):
    async def body(seen: Seen) -> None:
        summary = "✓ VALID, seed 1: results/runs/a\n\nReport: results/runs/a/report.html"
        seen.tell("end", "valid", verdict="valid", run="results/runs/a", summary=summary)
        await seen.until("Report: results/runs/a/report.html")
        seen.picture("verdict")
        await seen.pilot.press("q")

    app = shown(tmp_path, body)
    assert app.end is not None
    assert not app.lost


def test_text_of_others_stays_text(tmp_path):
    async def body(seen: Seen) -> None:
        seen.tell("note", "note: [bold]a[/bold] [/x] \x1b[31m", at_s=1.0)
        seen.tell("contradiction", "[red]b[/x]")
        text = await seen.until("[red]b[/x]")
        assert "[bold]a[/bold] [/x] \\u001b[31m" in text

    shown(tmp_path, body)


def test_what_happened_is_folded_to_the_width_that_there_is(tmp_path):
    async def body(seen: Seen) -> None:
        seen.tell("note", f"note: {'word ' * 20}end", at_s=1.0)
        await seen.until("word end")
        await seen.pilot.resize_terminal(60, 24)
        text = await seen.until("end")
        assert text.count("word") == 20

    shown(tmp_path, body, (160, 24))


def test_whatever_happens_one_can_say_something(tmp_path):
    async def body(seen: Seen) -> None:
        now = status(faults=[fault(f"h{number}", "x" * 300) for number in range(12)])
        now["nodes"] += [{"name": f"n{number}", "role": None} for number in range(6, 10)]
        seen.tell("status", status=now)
        seen.tell("contradiction", "word " * 100)
        await seen.until("CONTRADICTION")
        seen.picture("full")
        await seen.pilot.press("enter", "k")
        assert (await seen.until("\n kill")).split("\n")[-2:] == [" k", " kill"]

    shown(tmp_path, body)


def test_what_is_not_known_is_left_blank(tmp_path):
    async def body(seen: Seen) -> None:
        nodes = [{"name": "a-node", "role": "follower"}, {"name": "b", "role": "leader", "term": None, "commit": None}]
        seen.tell("status", status={"at_s": 2.0, "nodes": nodes, "faults": [], "seconds": []})
        text = await seen.until("a-node")
        assert next(line for line in text.split("\n") if line.startswith(" a-node")).split() == [
            "a-node",
            "follower",
            "·",
        ]

    shown(tmp_path, body)


@pytest.mark.parametrize("size", [(40, 12), (200, 60)])
def test_other_sizes_do_no_harm(tmp_path, size):
    async def body(seen: Seen) -> None:
        seen.tell("status", status=status(faults=[fault(f"h{number}", "x" * 300) for number in range(12)]))
        await seen.until("leads")

    shown(tmp_path, body, size)
