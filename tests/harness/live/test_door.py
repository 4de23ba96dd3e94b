"""The door, by a client of the tests' own."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.live.attendance import until_deserted
from raftstorm.harness.live.door import Door
from raftstorm.harness.live.entrance import MOST_BYTES, NAME, reachable
from raftstorm.harness.live.screen.connection import Connection
from raftstorm.harness.live.visitor import Visitor, going_on, the_one


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A run's, in results that hold nothing else."""
    path = tmp_path / "runs" / "one"
    path.mkdir(parents=True)
    (path / "run.json").write_text("{}")
    return path


@pytest.fixture
def door(folder: Path) -> Iterator[Door]:
    with Door(folder) as open_door:
        yield open_door


def exchange(folder: Path, *lines: bytes) -> list[Any]:
    """The answers to these lines."""
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(10)
        with reachable(folder) as path:
            client.connect(path)
        client.sendall(b"".join(line + b"\n" for line in lines))
        client.shutdown(socket.SHUT_WR)
        answers = client.makefile("rb")
        return [json.loads(answers.readline()) for _ in lines]


def test_only_its_owner_may_come_and_it_goes_at_the_end(folder: Path) -> None:
    with Door(folder):
        assert stat.S_IMODE((folder / NAME).stat().st_mode) == 0o600
        assert going_on(folder.parent) == [folder]
    assert not (folder / NAME).exists()
    with pytest.raises(CannotRun, match="The run one is not going on"):
        Visitor(folder)


def test_what_is_no_request_gets_an_answer(door: Door, folder: Path) -> None:
    bad = [b"", b"kill leader", b"[]", b'{"id": 1}', b'{"do": "kill"}', b'{"do": [1]}', b"\xff\xfe", b'{"do": []} x']
    answers = exchange(folder, *bad, b'{"id": "last", "do": ["status"]}')
    assert all("This is no request" in answer["error"] for answer in answers[:-1])
    assert answers[-1] == {"id": "last", "text": "starting", "status": None}


def test_a_line_that_is_too_long_ends_the_connection_with_a_word(door: Door, folder: Path) -> None:
    assert "at most 64 KiB" in exchange(folder, b"x" * (MOST_BYTES + 10))[0]["error"]
    assert exchange(folder, b'{"id": 1, "do": ["status"]}')[0]["id"] == 1


def test_outside_of_the_main_phase_it_says_what_is_going_on(door: Door, folder: Path) -> None:
    door.enter("judging")
    with Visitor(folder) as visitor:
        with pytest.raises(BadInput, match="Nothing can be done just now: the run is at 'judging'"):
            visitor.ask(["kill", "leader"])
        assert visitor.ask(["watch"])["phase"] == "judging"
        door.tell({"event": "end", "text": "valid"})
        assert next(visitor.events()) == {"event": "end", "text": "valid"}


def test_commands_go_to_who_steers_and_answers_to_who_asked(door: Door, folder: Path) -> None:
    async def obey(words: Sequence[str]) -> dict[str, Any]:
        if words[0] == "heal":
            await asyncio.sleep(0.2)
        if words[0] == "break":
            raise ZeroDivisionError("oh")
        return {"text": " ".join(words)}

    async def steer() -> list[Any]:
        door.steered_by(obey)
        asked = [b'{"id": 1, "do": ["heal"]}', b'{"id": 2, "do": ["note", "a"]}', b'{"id": 3, "do": ["break"]}']
        answers = await asyncio.to_thread(exchange, folder, *asked)
        door.steered_by(None)
        return answers

    answers = asyncio.run(steer())
    assert [answer["id"] for answer in answers] == [2, 3, 1], "a slow one keeps no other waiting"
    assert answers[0]["text"] == "note a"
    assert answers[1]["error"] == "A mistake of raftstorm's own: ZeroDivisionError: oh"


def test_a_folder_with_a_long_path_has_a_door_too(tmp_path: Path) -> None:
    folder = tmp_path / ("a" * 100) / ("b" * 100)
    folder.mkdir(parents=True)
    with Door(folder), Visitor(folder) as visitor:
        assert visitor.ask(["status"])["text"] == "starting"
    assert not (folder / NAME).exists()


def test_who_does_not_read_keeps_nobody_waiting(door: Door, folder: Path) -> None:
    with Visitor(folder) as lazy, Visitor(folder) as other:
        lazy.ask(["watch"])
        for _ in range(200):
            door.tell({"event": "note", "text": "x" * 60_000})
        assert other.ask(["status"])["text"] == "starting"


def test_the_run_that_is_meant(folder: Path) -> None:
    results = folder.parent
    with pytest.raises(BadInput, match=r"No run in .* is going on: start one"):
        the_one(results, None)
    other = results / "two"
    other.mkdir()
    (other / "run.json").write_text("{}")
    with Door(folder):
        assert the_one(results, None) == folder
        with Door(other), pytest.raises(BadInput, match=r"2 runs are going on: give --run, one of one, two\."):
            the_one(results, None)
        assert the_one(results, "two") == other
    with pytest.raises(BadInput, match="There is no run 'three'"):
        the_one(results, "three")


def test_doors_of_runs_that_were_killed_are_taken_away(folder: Path) -> None:
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(folder / NAME))
    assert os.path.lexists(folder / NAME)
    assert going_on(folder.parent) == []
    assert not os.path.lexists(folder / NAME)


def test_what_no_door_takes_is_refused(door: Door, folder: Path) -> None:
    with Visitor(folder) as visitor:
        for text, message in (("x" * MOST_BYTES, "at most 64 KiB"), ("caf\udce9", "UTF-8")):
            with pytest.raises(BadInput, match=message):
                visitor.ask(["note", text])
        assert visitor.ask(["status"])["text"] == "starting"


def test_events_that_come_together_are_all_seen_at_once(door: Door, folder: Path) -> None:
    with Visitor(folder) as visitor:
        visitor.ask(["watch"])
        assert not visitor.is_ahead
        for text in ("first", "second"):
            door.tell({"event": "note", "text": text})
        visitor.ask(["status"])
        events = visitor.events()
        assert next(events)["text"] == "first"
        assert visitor.is_ahead
        assert next(events)["text"] == "second"
        assert not visitor.is_ahead


def test_who_comes_only_for_a_moment_has_been_there(door: Door, folder: Path) -> None:
    async def visited() -> None:
        waiting = asyncio.ensure_future(until_deserted(door, patience_s=1.0))
        for _ in range(6):
            await asyncio.sleep(0.27)
            await asyncio.to_thread(lambda: Visitor(folder).close())
        assert not waiting.done()
        await asyncio.wait_for(waiting, timeout=10)

    asyncio.run(visited())


def test_a_program_with_an_event_loop_is_answered_until_the_run_is_over(folder: Path) -> None:
    async def speak() -> None:
        with Door(folder):
            connection = await Connection.to(folder)
            told = asyncio.create_task(_all(connection))
            assert (await connection.ask(["status"]))["text"] == "starting"
            for text, why in (("x" * MOST_BYTES, "at most 64 KiB"), ("\udcff", "in UTF-8")):
                with pytest.raises(BadInput, match=why):
                    await connection.ask(["note", text])
            assert (await connection.ask(["status"]))["text"] == "starting"
        await told
        with pytest.raises(BadInput, match="The run one is over"):
            await asyncio.wait_for(connection.ask(["status"]), 5)

    asyncio.run(speak())


async def _all(connection: Connection) -> None:
    async for _ in connection.events():
        pass
