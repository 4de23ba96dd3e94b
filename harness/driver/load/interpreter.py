"""Executes a generator's operations through clients and records their outcomes.

Each logical thread is a coroutine that waits for an invocation, calls its client and records the completion. Only `run`
consults the generator: whenever an operation completes or falls due, it issues due operations to free threads. Two
rules make the history trustworthy:

- An invocation is recorded before its thread receives it, and is in the file before the thread calls its client.
- A completion is recorded when the client's call returns, and thus after the response has arrived.

Every completion wakes `run`, which writes it together with the invocations that follow, before it waits again. A killed
run may therefore lack the last completions, whose operations then count as indeterminate, but never an invocation.

After an indeterminate outcome or a client exception, process p is retired and its client closed; process p +
`successor_step`, a multiple of the concurrency, takes over with a new client. Other clients stay open from one `run` to
the next, so a session continues into the final reads.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import count
from typing import Final

import msgspec

from raftstorm.checkers.cluster.responses import error_code
from raftstorm.checkers.events import NEMESIS, NOT_LEADER, Event, EventType
from raftstorm.checkers.units import NS
from raftstorm.harness import plugins
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.errors import PluginError
from raftstorm.harness.plugins.client import NULL, Client, ClientFactory, Completion, Invocation, is_read_only, keys_of
from raftstorm.harness.plugins.forms import CURRENT_CALL, Call, FormChooser
from raftstorm.harness.plugins.generator import Context, Generator, Rng, Source, lift
from raftstorm.harness.plugins.generator.base import new_context
from raftstorm.harness.plugins.generator.timing import TimeLimit
from raftstorm.harness.world import Future, Task, World
from raftstorm.results.storage.masking import mask

Log = Callable[[str, BaseException | None], None]
"""Writes a line to the harness's log, with the exception that was raised."""


def silent(message: str, error: BaseException | None) -> None:
    """Returns a logger that discards all records."""


class GeneratorStuck(AssertionError):
    """The generator is waiting for an event that can never happen, which is a bug in the generator."""


MAX_REPEATED_ERRORS: Final = 100


class Interpreter:
    """Runs `concurrency` logical threads that share one recorder.

    `nemesis` is an optional client for generators that emit operations for the "nemesis" process.
    """

    def __init__(
        self,
        world: World,
        factory: ClientFactory,
        recorder: Recorder,
        *,
        concurrency: int,
        call_timeout_s: float = 5.0,
        nemesis: Client | None = None,
        log: Log = silent,
        successor_step: int | None = None,
        forms: FormChooser | None = None,
    ) -> None:
        assert concurrency >= 1
        self._world = world
        self._recorder = recorder
        self.flush: Final = recorder.flush
        self._forms = forms
        self.concurrency: Final = concurrency
        self.successor_step: Final = successor_step
        self._call_timeout_ns = round(call_timeout_s * NS)
        self.extended_timeout_s: float | None = None
        self._threads = [_Thread(self, world, factory, number, log) for number in range(concurrency)]
        if nemesis is not None:
            self._threads.append(_Thread(self, world, factory, concurrency, log, nemesis))
        self._processes = tuple(thread.process for thread in self._threads)
        self._all_threads = self._free = (1 << len(self._threads)) - 1
        self._reserved = 0
        self._generator: Generator = lift(None)
        self._seed = world.random("generator").getrandbits(64)
        self._issued = 0
        self._keys: dict[str, None] = {}
        self.lent_processes: set[int] = set()
        self.interjected: set[int | str] = set()
        """The processes whose current operation is not the generator's."""
        self._running = False
        self._begun = False
        self._stopping = False
        self._changed = False
        self._wake: Future[None] | None = None
        self._raised: Counter[bool] = Counter()
        self._succeeded: set[bool] = set()
        """In both, True stands for reads and False for updates."""
        self._failure: BaseException | None = None
        self.close_error: Exception | None = None

    @property
    def keys(self) -> tuple[str, ...]:
        """All keys with at least one operation, oldest first."""
        return tuple(self._keys)

    def add_key(self, key: str) -> None:
        """Adds a key that other clients use, so that the final reads include it."""
        self._keys[key] = None

    @property
    def processes(self) -> tuple[int | str, ...]:
        """The current process of each thread."""
        return self._processes

    @property
    def issued(self) -> int:
        """The number of operations issued so far."""
        return self._issued

    @property
    def in_flight(self) -> int:
        """The number of operations that have not completed."""
        return (self._all_threads & ~self._free).bit_count()

    async def run(self, source: Source) -> None:
        """Issues the generator's operations until it is exhausted or `stop` is called.

        It then waits up to the call timeout for operations in flight, and records those that do not complete as
        unknown. Calls must not overlap. Raises CannotRun if the history cannot be written, GeneratorStuck, or the
        generator's own exception."""
        assert not self._running, "the interpreter is already running"
        self._running, self._begun, self._generator = True, True, lift(source)
        for thread in self._threads:
            thread.start()
        try:
            await self._issue_all()
            await self._drain()
        finally:
            self._running, self._stopping = False, False
            for thread in self._threads:
                thread.cancel()
            self._recorder.flush()

    async def resume(self, seconds: float) -> None:
        """Continues the last run for this long, if a time limit has ended it."""
        if isinstance(self._generator, TimeLimit):
            await self.run(TimeLimit(0, self._generator.generator, self._world.now() + round(seconds * NS)))

    def stop(self) -> None:
        """Stops issuing operations and lets those in flight finish.

        If called before the first `run`, that run issues nothing. Between two runs it has no effect."""
        if self._running or not self._begun:
            self._stopping = True
            self.changed()

    def observe(self, event: Event) -> None:
        """Passes an external event, such as a nemesis event, to the generator."""
        self._generator = self._generator.update(self._context(), event)
        self.changed()

    def free_processes(self, threads: range) -> list[int]:
        """Returns the processes of these threads that could take an operation now."""
        free = threads if self._running and not self._stopping else ()
        return [int(self._processes[thread]) for thread in free if self._free >> thread & 1]

    def reserve(self, processes: Iterable[int]) -> None:
        """Keeps the threads of these processes from the generator, until the next call names others."""
        before, self._reserved = self._reserved, sum({1 << process % self.concurrency for process in processes})
        if before & ~self._reserved:
            self.changed()

    def interject(self, invocation: Invocation) -> None:
        """Issues an operation to a free process, without the knowledge of the generator."""
        self.interjected.add(invocation.process)
        self._issue(invocation, self._context())

    async def replace_process(self, process: int, step: int | None = None) -> None:
        """Gives the thread of a free process a new one."""
        thread = self._threads[process % self.concurrency]
        self._free &= ~(1 << thread.number)
        try:
            await thread.retire(step)
        finally:
            self.freed(thread.number)

    async def interrupt(self, process: int) -> int | None:
        """Abandons any operation of a process. Returns its free successor, or None if there cannot be one just now."""
        thread = self._threads[process % self.concurrency]
        only = range(thread.number, thread.number + 1)
        if self.free_processes(only):
            await self.replace_process(process, self.successor_step)
        elif thread.is_calling and self._running and not self._stopping:
            thread.cancel()
            thread.start()
            await thread.abandon("its process was needed for a new request")
        return next(iter(self.free_processes(only)), None)

    def lend_processes(self) -> Iterator[int]:
        """Yields process numbers for other clients. No thread has had them, and none will."""
        while True:
            own = [thread.process for thread in self._threads if isinstance(thread.process, int)]
            process = max([*own, *self.lent_processes]) + 1
            self.lent_processes.add(process)
            yield process

    async def replace_processes(self) -> None:
        """Gives every thread a new process, and thus a new client. Call it between two runs."""
        for thread in self._threads:
            await thread.retire()
            self.freed(thread.number)

    async def extend_timeout(self, timeout_s: float) -> None:
        """Continues with new clients that have this timeout, if it is longer.

        During a run, a client is replaced only once it fails, because its process may hold a lock."""
        if timeout_s * NS > self._call_timeout_ns:
            self._call_timeout_ns, self.extended_timeout_s = round(timeout_s * NS), timeout_s
        if not self._running and any(thread.has_old_timeout for thread in self._threads):
            await self.replace_processes()

    async def close(self) -> None:
        for thread in self._threads:
            await thread.close_client()

    # The issuing side.

    async def _issue_all(self) -> None:
        while not self._stopping:
            context = self._context()
            step = self._generator.next(context)
            if step is None:
                return
            if not isinstance(step, tuple):
                await self._wait(step.until)
            elif step[0].time > context.time:
                await self._wait(step[0].time)
            else:
                invocation, self._generator = step
                self._issue(invocation, context)

    def _issue(self, invocation: Invocation, context: Context) -> None:
        thread = self._threads[context.thread_of(invocation.process)]
        assert thread.process == invocation.process, f"{invocation} is for a process that is gone"
        assert self._free >> thread.number & 1, f"{invocation} is for a process that is busy"
        self._free &= ~(1 << thread.number)
        self._issued += 1
        for key in keys_of(invocation.f, invocation.key, invocation.value):
            self._keys[key] = None
        is_probe = invocation.process in self.interjected
        index, time = self._recorder.stamp()
        event = Event(
            index=index,
            time=time,
            process=invocation.process,
            type=EventType.INVOKE,
            f=invocation.f,
            key=invocation.key,
            value=invocation.value,
            read=invocation.read,
            final=invocation.final,
            probe=is_probe,
        )
        self._recorder.append(event, defer=True)
        if not is_probe:
            self._generator = self._generator.update(self._context(), event)
        if self._forms is not None:
            thread.call = Call(self._forms, self._issued, self._forms.pins.get(invocation.process), invocation)
        thread.submit(invocation)

    async def _drain(self) -> None:
        deadline = self._world.now() + self._call_timeout_ns
        while self.in_flight and self._world.now() < deadline:
            await self._wait(deadline)
        for thread in self._threads:
            if not self._free >> thread.number & 1:
                await thread.abandon()

    async def _wait(self, until: int | None) -> None:
        """Waits until the state changes or the given run time, in nanoseconds, is reached."""
        if until is None and not (self.in_flight or self._reserved or self._changed):
            raise GeneratorStuck(f"the generator is pending and nothing is in flight: {self._generator}")
        if not self._changed:
            self._recorder.flush()
            await self._sleep(until)
        self._changed = False
        if self._failure is not None:
            raise self._failure

    async def _sleep(self, until: int | None) -> None:
        self._wake = self._world.future()
        try:
            if until is None:
                await self._wake
            else:
                await self._world.wait(self._wake, (until - self._world.now()) / NS)
        finally:
            self._wake = None

    def _context(self) -> Context:
        rng, free = Rng(self._seed, self._issued), self._free & ~self._reserved
        return new_context((self._world.now(), free, self._all_threads, self._processes, self.concurrency, rng))

    # Callbacks from the threads.

    def completed(self, invocation: Invocation, completion: Completion, call: Call | None = None) -> None:
        """Records the outcome of an invocation. The thread stays busy until `freed` is called."""
        value = invocation.value if completion.value is None else completion.value
        index, time = self._recorder.stamp()
        event = Event(
            index=index,
            time=time,
            process=invocation.process,
            type=completion.type,
            f=invocation.f,
            key=invocation.key,
            value=None if value is NULL else value,
            actual=completion.actual,
            node=completion.node,
            error=completion.error and _as_stored(completion.error),
            log_index=completion.log_index,
            min_index=completion.min_index,
            session=completion.session,
            served_by=completion.served_by,
            read=invocation.read,
            final=invocation.final,
            refused=completion.refused,
            probe=invocation.process in self.interjected,
        )
        is_ok = completion.type is EventType.OK
        self._recorder.append(event, call, defer=is_ok and not completion.back_off_s)
        if is_ok and len(self._succeeded) < 2:
            self._succeeded.add(is_read_only(invocation.f, invocation.value, invocation.read))
        # A server that is fixed may have to abort the only transaction of a script that uses some form.
        if call is not None and (is_ok or (completion.refused and invocation.parts)):
            call.chooser.tested.update(call.forms)
        if invocation.process in self.interjected:
            self.interjected.remove(invocation.process)
        else:
            self._generator = self._generator.update(self._context(), event)

    def freed(self, number: int) -> None:
        """Marks a thread as ready for its next invocation, possibly under a new process number."""
        self._free |= 1 << number
        thread = self._threads[number]
        if thread.process != self._processes[number]:
            self._processes = tuple(thread.process for thread in self._threads)
        self.changed()

    def client_raised(self, error: Exception, invocation: Invocation) -> None:
        """Ends the run if programming errors keep all reads, or all updates, from ever working.

        Any other run with such an error cannot be valid either, but it may still show a violation."""
        if isinstance(error, OSError):
            return
        is_read = is_read_only(invocation.f, invocation.value, invocation.read)
        self._raised[is_read] += 1
        if self._raised[is_read] == MAX_REPEATED_ERRORS and is_read not in self._succeeded:
            self.failed(PluginError(f"The run ended early, because the client kept raising {plugins.describe(error)}."))

    def failed(self, error: BaseException) -> None:
        """Aborts the run with a harness error."""
        self._failure = error
        self.changed()

    def changed(self) -> None:
        """Wakes the loop that issues operations."""
        self._changed = True
        if self._wake is not None and not self._wake.done():
            self._wake.set_result(None)


class _Thread:
    """A logical client thread. After an indeterminate outcome, it continues under a new process number."""

    def __init__(
        self,
        interpreter: Interpreter,
        world: World,
        factory: ClientFactory,
        number: int,
        log: Log,
        nemesis: Client | None = None,
    ) -> None:
        self.number = number
        self.process: int | str = number if nemesis is None else NEMESIS
        self._interpreter = interpreter
        self._world = world
        self._factory = factory
        self._log = log
        self._client = nemesis
        self.call: Call | None = None
        self._invocation: Invocation | None = None
        self._submitted: Future[None] = world.future()
        self._timeout_s: float | None = None
        self._task: Task[None] | None = None

    @property
    def has_old_timeout(self) -> bool:
        return self._timeout_s != self._interpreter.extended_timeout_s

    @property
    def is_calling(self) -> bool:
        return self._invocation is not None and not self._submitted.done()

    def start(self) -> None:
        self._task = self._world.spawn(self.serve(), name=f"thread-{self.number}")

    def cancel(self) -> None:
        task, self._task = self._task, None
        assert task is not None
        task.cancel()

    def submit(self, invocation: Invocation) -> None:
        self._invocation = invocation
        self._submitted.set_result(None)

    async def serve(self) -> None:
        """Executes invocations one at a time until it is cancelled."""
        task = self._task
        try:
            # A client can swallow the cancellation. This task and its successor would then both send each request.
            while self._task is task:
                await self._submitted
                self._submitted = self._world.future()
                assert self._invocation is not None
                await self._do(self._invocation)
        except Exception as error:  # client exceptions are caught in _call
            self._interpreter.failed(error)

    async def abandon(self, why: str = "") -> None:
        """Gives up on the operation in flight, or on a client that is slow to close."""
        if self._invocation is None:
            self._interpreter.freed(self.number)
            return
        completion = Completion(
            type=outcome_without_response(self._invocation),
            error=f"abandoned: {why or 'in flight when the run ended'}",
            node=self._invocation.node if why else None,
        )
        await self._complete(self._invocation, completion, retire=True)

    async def retire(self, step: int | None = None) -> None:
        self._timeout_s = self._interpreter.extended_timeout_s
        if isinstance(self.process, int):
            step = step or self._interpreter.concurrency
            successors = count(self.process + step, step)
            self.process = next(each for each in successors if each not in self._interpreter.lent_processes)
            await self.close_client()

    async def close_client(self) -> None:
        client, self._client = self._client, None
        if client is None:
            return
        try:
            await client.close()
        except Exception as error:
            self._log(f"a client of thread {self.number} could not be closed", error)
            self._interpreter.close_error = error

    async def _do(self, invocation: Invocation) -> None:
        self._interpreter.flush()
        if self.call is not None:
            CURRENT_CALL.set(self.call)
        completion, healthy = await self._call(invocation)
        if self._invocation is invocation:  # else it was abandoned
            retire = completion.type is EventType.INFO or not healthy
            retire |= completion.type is EventType.FAIL and self.has_old_timeout
            await self._complete(invocation, completion, retire)

    async def _call(self, invocation: Invocation) -> tuple[Completion, bool]:
        """Performs an invocation, and returns its outcome and whether the client can be reused."""
        try:
            if self._client is None:
                assert isinstance(self.process, int)
                self._client = self._factory(self._world, self.process)
                if (timeout_s := self._interpreter.extended_timeout_s) and hasattr(self._client, "extend_timeout"):
                    self._client.extend_timeout(timeout_s)
            return await self._client.invoke(invocation), True
        except Exception as error:
            self._log(f"process {self.process} raised in {invocation.f} of {invocation.key}", error)
            if self._invocation is invocation:  # otherwise, closing the client during its call may be the cause
                self._interpreter.client_raised(error, invocation)
            what = f"exception: {plugins.describe(error)}"
            return Completion(type=outcome_without_response(invocation), error=what), False

    async def _complete(self, invocation: Invocation, completion: Completion, retire: bool) -> None:
        # probes.py paces its requests to each node. A back-off after each follower's response would delay every phase.
        is_probe_of_node = invocation.process in self._interpreter.interjected and invocation.node is not None
        if is_probe_of_node and error_code(completion.error) == NOT_LEADER:
            completion = msgspec.structs.replace(completion, back_off_s=0)
        self._interpreter.completed(invocation, completion, self.call)
        self._invocation = None
        if retire:  # before the back-off, which the end of a phase may cancel
            task = self._task
            await self.retire(self._interpreter.successor_step)
            if self._task is not task:  # the phase has ended meanwhile, and the thread may be busy in the next one
                return
        if completion.back_off_s:
            await self._world.sleep(completion.back_off_s)
        self._interpreter.freed(self.number)


def _as_stored(error: str) -> str:
    """Messages quote an error within a line."""
    return mask(" ".join(error.splitlines()), foreign=True)


def outcome_without_response(invocation: Invocation) -> EventType:
    """Returns FAIL for a read, which cannot have changed anything, and INFO for other operations."""
    return EventType.FAIL if is_read_only(invocation.f, invocation.value, invocation.read) else EventType.INFO
