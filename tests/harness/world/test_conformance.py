"""The `World` contract, tested against both the real and the virtual world."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import pytest

from raftstorm.harness.world import Cancelled, Connection, Disconnected, Unreachable
from raftstorm.harness.world.sync import Event, Lock, Queue
from tests.harness.world.worlds import WORLDS, WorldUnderTest


@pytest.fixture(params=WORLDS)
def tested(request: pytest.FixtureRequest) -> WorldUnderTest:
    return WORLDS[request.param](7)


# Time


def test_time_starts_at_zero_and_sleep_never_returns_early(tested: WorldUnderTest) -> None:
    async def body() -> list[int]:
        times = [tested.world.now()]
        await tested.world.sleep(tested.tick)
        return [*times, tested.world.now()]

    start, ended = tested.run(body())
    assert 0 <= start < 10**9
    assert ended - start >= tested.tick * 1e9 * 0.99


def test_sleepers_wake_in_time_order(tested: WorldUnderTest) -> None:
    woken: list[int] = []

    async def sleeper(ticks: int) -> None:
        await tested.world.sleep(ticks * tested.tick)
        woken.append(ticks)

    async def body() -> None:
        for task in [tested.world.spawn(sleeper(ticks), name="sleeper") for ticks in (3, 1, 2)]:
            await task

    tested.run(body())
    assert woken == [1, 2, 3]


def test_until_returns_once_the_condition_holds_and_does_not_sleep_if_it_already_does(tested: WorldUnderTest) -> None:
    world = tested.world
    answers = [False, False, True]

    async def body() -> list[bool]:
        later = await world.until(lambda: answers.pop(0), every_s=tested.tick)
        at_once = await world.until(lambda: True, 0, every_s=3600)
        return [later, at_once]

    assert tested.run(body()) == [True, True]
    assert answers == []
    assert 2 * tested.tick * 0.99 <= world.now() / 1e9 < 60


def test_until_awaits_a_condition_that_is_a_coroutine(tested: WorldUnderTest) -> None:
    answers = [False, True]

    async def ask() -> bool:
        await tested.world.sleep(0)
        return answers.pop(0)

    assert tested.run(tested.world.until(ask, every_s=tested.tick))
    assert answers == []


def test_until_gives_up_at_its_deadline_rather_than_at_the_next_check(tested: WorldUnderTest) -> None:
    assert not tested.run(tested.world.until(lambda: False, tested.tick, every_s=3600))
    assert tested.tick <= tested.world.now() / 1e9 < 60


# Tasks and futures


def test_background_tasks_are_cancelled_when_their_block_raises(tested: WorldUnderTest) -> None:
    world = tested.world

    async def body() -> None:
        with suppress(ValueError), world.background() as tasks:
            task = tasks.spawn(world.sleep(3600), name="sleeper")
            await world.sleep(tested.tick)
            assert not task.done()
            raise ValueError
        with pytest.raises(Cancelled):
            await task

    tested.run(body())


def test_task_returns_its_result_to_every_waiter(tested: WorldUnderTest) -> None:
    async def work() -> str:
        await tested.world.sleep(0)
        return "done"

    async def body() -> list[Any]:
        task = tested.world.spawn(work(), name="work")
        return [await task, await task, task.done()]

    assert tested.run(body()) == ["done", "done", True]


def test_a_task_raises_where_it_is_awaited(tested: WorldUnderTest) -> None:
    async def work() -> None:
        raise ValueError("broken")

    async def body() -> None:
        task = tested.world.spawn(work(), name="work")
        with pytest.raises(ValueError, match="broken"):
            await task

    tested.run(body())


def test_future_wakes_current_and_later_waiters(tested: WorldUnderTest) -> None:
    async def waiter(future: Any) -> str:
        return await future  # type: ignore[no-any-return]

    async def body() -> list[str]:
        future = tested.world.future()
        tasks = [tested.world.spawn(waiter(future), name="waiter") for _ in range(3)]
        await tested.world.sleep(0)
        future.set_result("x")
        return [*[await task for task in tasks], await future]

    assert tested.run(body()) == ["x"] * 4


def test_a_future_raises_its_exception(tested: WorldUnderTest) -> None:
    async def body() -> None:
        future = tested.world.future()
        future.set_exception(ValueError("no"))
        with pytest.raises(ValueError, match="no"):
            await future

    tested.run(body())


def test_cancelling_raises_in_the_task_and_runs_its_finally(tested: WorldUnderTest) -> None:
    seen: list[str] = []

    async def work() -> None:
        try:
            await tested.world.future()
        except Cancelled:
            seen.append("cancelled")
            raise
        finally:
            seen.append("finally")

    async def body() -> None:
        task = tested.world.spawn(work(), name="work")
        await tested.world.sleep(0)
        task.cancel()
        with pytest.raises(Cancelled):
            await task
        assert task.done()

    tested.run(body())
    assert seen == ["cancelled", "finally"]


def test_cancelled_waiter_does_not_affect_others(tested: WorldUnderTest) -> None:
    async def work() -> str:
        await tested.world.sleep(2 * tested.tick)
        return "done"

    async def impatient(awaited: Any) -> str:
        async with tested.world.timeout(tested.tick):
            return await awaited  # type: ignore[no-any-return]

    async def body() -> list[str]:
        task, future = tested.world.spawn(work(), name="work"), tested.world.future()
        for awaited in (task, future):
            with pytest.raises(TimeoutError):
                await impatient(awaited)
        future.set_result("set")
        return [await task, await future]

    assert tested.run(body()) == ["done", "set"]


# Timeouts


def test_timeout_allows_a_fast_body(tested: WorldUnderTest) -> None:
    async def body() -> str:
        async with tested.world.timeout(50 * tested.tick):
            await tested.world.sleep(tested.tick)
        await tested.world.sleep(tested.tick)
        return "passed"

    assert tested.run(body()) == "passed"


def test_nested_timeouts_are_distinguished(tested: WorldUnderTest) -> None:
    async def body() -> list[str]:
        seen: list[str] = []
        with suppress(TimeoutError):
            async with tested.world.timeout(25 * tested.tick):  # allow for a busy machine
                try:
                    async with tested.world.timeout(tested.tick):
                        await tested.world.future()
                except TimeoutError:
                    seen.append("inner")
                await tested.world.future()
                seen.append("never")
        seen.append("outer")
        return seen

    assert tested.run(body()) == ["inner", "outer"]


def test_cancellation_is_not_a_timeout(tested: WorldUnderTest) -> None:
    async def work() -> None:
        async with tested.world.timeout(100 * tested.tick):
            await tested.world.future()

    async def body() -> None:
        task = tested.world.spawn(work(), name="work")
        await tested.world.sleep(0)
        task.cancel()
        with pytest.raises(Cancelled):
            await task

    tested.run(body())


def test_timeout_propagates_exceptions(tested: WorldUnderTest) -> None:
    async def body() -> None:
        with pytest.raises(KeyError):
            async with tested.world.timeout(tested.tick):
                raise KeyError("own")

    tested.run(body())


# Randomness


def test_streams_depend_on_seed_and_name_alone(tested: WorldUnderTest) -> None:
    first = [tested.world.random("nemesis").random() for _ in range(2)]
    tested.world.random("other").random()
    assert first == [tested.world.random("nemesis").random()] * 2
    assert first == [WORLDS["virtual"](7).world.random("nemesis").random()] * 2
    assert first[0] != tested.world.random("Nemesis").random()
    assert first[0] != WORLDS["virtual"](8).world.random("nemesis").random()


# Connections


async def echo(connection: Connection) -> None:
    with suppress(Disconnected):
        connection.send(b"hello\n")
        while True:
            connection.send(await connection.receive())


def test_lines_arrive_whole_and_in_order(tested: WorldUnderTest) -> None:
    lines = [b"hello\n", b"one\n", b"carriage\r return\n", b"\n", b"x" * 300_000 + b"\n", b"last\n"]

    async def body() -> list[bytes]:
        host, port, die = await tested.listen(echo)
        connection = await tested.world.connect(host, port, timeout_s=5)
        for line in lines[1:]:
            connection.send(line)
        responses = [await connection.receive() for _ in lines]
        connection.close()
        die()
        return responses

    assert tested.run(body()) == lines


def test_receive_some_ignores_line_boundaries(tested: WorldUnderTest) -> None:
    async def speak(connection: Connection) -> None:
        with suppress(Disconnected):
            connection.send(b"one\ntw")
            await connection.receive_some()
            connection.send(b"o")
            await connection.receive_some()

    async def body() -> list[bytes]:
        host, port, die = await tested.listen(speak)
        connection = await tested.world.connect(host, port, timeout_s=5)
        first = await connection.receive_some()
        connection.send(b"go on")
        second = await connection.receive_some()
        die()
        with pytest.raises(Disconnected):
            await connection.receive_some()
        return [first, second]

    assert tested.run(body()) == [b"one\ntw", b"o"]


def test_closed_port_is_unreachable(tested: WorldUnderTest) -> None:
    async def body() -> None:
        with pytest.raises(Unreachable):
            await tested.world.connect("127.0.0.1", tested.free_port(), timeout_s=5)

    tested.run(body())


def test_sent_data_arrives_before_the_disconnect(tested: WorldUnderTest) -> None:
    async def body() -> list[bytes]:
        host, port, die = await tested.listen(echo)
        connection = await tested.world.connect(host, port, timeout_s=5)
        hello = await connection.receive()
        die()
        with pytest.raises(Disconnected):
            await connection.receive()
        with pytest.raises(Disconnected):
            connection.send(b"anyone?\n")
        with pytest.raises(Unreachable):
            await tested.world.connect(host, port, timeout_s=5)
        return [hello]

    assert tested.run(body()) == [b"hello\n"]


def test_a_closed_connection_wakes_its_reader(tested: WorldUnderTest) -> None:
    async def read(connection: Connection) -> None:
        with pytest.raises(Disconnected):
            await connection.receive()

    async def silence(connection: Connection) -> None:
        with suppress(Disconnected):
            await connection.receive()

    async def body() -> None:
        host, port, die = await tested.listen(silence)
        connection = await tested.world.connect(host, port, timeout_s=5)
        reader = tested.world.spawn(read(connection), name="reader")
        await tested.world.sleep(0)
        connection.close()
        await reader
        die()

    tested.run(body())


def test_receiving_may_time_out_and_be_tried_again(tested: WorldUnderTest) -> None:
    async def slow(connection: Connection) -> None:
        await tested.world.sleep(2 * tested.tick)
        connection.send(b"late\n")
        with suppress(Disconnected):
            await connection.receive()

    async def body() -> bytes:
        host, port, die = await tested.listen(slow)
        connection = await tested.world.connect(host, port, timeout_s=5)
        with pytest.raises(TimeoutError):
            async with tested.world.timeout(tested.tick):
                await connection.receive()
        line = await connection.receive()
        connection.close()
        die()
        return line

    assert tested.run(body()) == b"late\n"


# Queues, events, locks


def test_queue_serves_getters_in_fifo_order(tested: WorldUnderTest) -> None:
    got: list[tuple[str, int]] = []

    async def getter(queue: Queue[int], name: str) -> None:
        got.append((name, await queue.get()))

    async def body() -> None:
        queue: Queue[int] = Queue(tested.world)
        tasks = [tested.world.spawn(getter(queue, name), name=name) for name in "abc"]
        await tested.world.sleep(0)
        for item in range(4):
            queue.put(item)
        for task in tasks:
            await task
        assert len(queue) == 1

    tested.run(body())
    assert got == [("a", 0), ("b", 1), ("c", 2)]


def test_cancelling_a_woken_getter_loses_no_item(tested: WorldUnderTest) -> None:
    async def body() -> int:
        queue: Queue[int] = Queue(tested.world)
        first, second = (tested.world.spawn(queue.get(), name="getter") for _ in range(2))
        await tested.world.sleep(0)
        queue.put(1)
        first.cancel()
        return await second

    assert tested.run(body()) == 1


def test_event_wakes_all_and_stays_set(tested: WorldUnderTest) -> None:
    async def body() -> list[bool]:
        event = Event(tested.world)
        tasks = [tested.world.spawn(event.wait(), name="waiter") for _ in range(3)]
        await tested.world.sleep(0)
        event.set()
        event.clear()
        for task in tasks:
            await task
        event.set()
        await event.wait()
        return [event.is_set()]

    assert tested.run(body()) == [True]


def test_lock_is_exclusive(tested: WorldUnderTest) -> None:
    inside: list[str] = []

    async def enter(lock: Lock, name: str) -> None:
        async with lock:
            inside.append(f"{name} in")
            await tested.world.sleep(0)
            inside.append(f"{name} out")

    async def body() -> bool:
        lock = Lock(tested.world)
        tasks = [tested.world.spawn(enter(lock, name), name=name) for name in "abc"]
        for task in tasks:
            await task
        return lock.locked()

    assert tested.run(body()) is False
    assert inside == [f"{name} {way}" for name in "abc" for way in ("in", "out")]
