"""What interrupts do to a run's work, and to its clean-up."""

import asyncio
import signal

import pytest

from raftstorm.harness.run.interrupts import interruptible
from raftstorm.harness.run.run_loop import RunLoop


async def interrupt(times):
    for _ in range(times):
        asyncio.get_running_loop().call_soon(signal.raise_signal, signal.SIGINT)
        await asyncio.sleep(0.001)
        await asyncio.sleep(0.001)  # even if the timer was due as soon as the signal


@pytest.mark.parametrize(
    ("can_stop", "interrupts", "completed", "is_aborted"),
    [
        (True, (1, 0, 0), ["work", "logs", "teardown"], False),
        (False, (1, 0, 0), ["logs", "teardown"], True),
        (True, (2, 0, 0), ["logs", "teardown"], True),
        (True, (2, 1, 1), ["logs", "teardown"], True),
        (False, (0, 1, 1), ["work", "logs", "teardown"], False),
        (True, (0, 2, 1), ["work", "teardown"], True),
        (True, (0, 0, 2), ["work", "logs"], True),
    ],
)
def test_each_step_of_the_clean_up_takes_two_interrupts_of_its_own(can_stop, interrupts, completed, is_aborted):
    loop, steps = RunLoop(bool), []
    loop.stop = lambda: can_stop
    during = dict(zip(("work", "logs", "teardown"), interrupts, strict=True))

    async def step(name):
        await interrupt(during[name])
        steps.append(name)

    async def run():
        try:
            try:
                await step("work")
            finally:
                with loop.cleaning_up():
                    await step("logs")
        finally:
            with loop.cleaning_up():
                await step("teardown")

    was_aborted = False
    try:
        with interruptible(bool):
            loop.run(run())
    except KeyboardInterrupt:
        was_aborted = True
    assert (steps, was_aborted) == (completed, is_aborted)


def test_a_timeout_works_in_the_clean_up_after_an_abort():
    loop = RunLoop(bool)

    async def run():
        loop.abort()
        try:
            await asyncio.Event().wait()
        finally:
            with loop.cleaning_up():
                async with asyncio.timeout(0):
                    await asyncio.Event().wait()

    with pytest.raises(TimeoutError):
        loop.run(run())


def test_a_function_that_is_called_outside_may_run_a_loop_of_its_own():
    loop = RunLoop(bool)

    async def run():
        return [await loop.call_outside(lambda: asyncio.run(asyncio.sleep(0, "done"))) for _ in range(2)]

    assert loop.run(run()) == ["done", "done"]


def test_the_work_cleans_up_after_an_abort_of_what_it_has_called_outside():
    loop, steps = RunLoop(bool), []

    def check():
        signal.raise_signal(signal.SIGINT)
        signal.raise_signal(signal.SIGINT)
        steps.append("check")

    async def run():
        with loop.cleaning_up():
            steps.append("logs")
        try:
            await loop.call_outside(check)
        finally:
            await asyncio.sleep(0)
            steps.append("teardown")

    with pytest.raises(KeyboardInterrupt), interruptible(bool):
        loop.run(run())
    assert steps == ["logs", "teardown"]
