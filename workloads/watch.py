"""watch: some processes write while others watch, and all watchers must receive the same events.

Each workload key names a group of keys. Half of the processes write unique values to it. The others watch the group
through their own node, resuming from the last index they received. At the end, every watcher replays the group from the
beginning.

If the system has the trait `watches_changes`, a write is instead a list of `[key, value]` changes, where None deletes
the key. The session's `change_keys` makes them atomically, and returns the keys that changed. Its watches may return
`[index, None, state]` for compacted history, which checkers/invariants/watches.py explains.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.invariants import WatchedEvents
from raftstorm.checkers.invariants.watches import COMPACTED, is_compaction
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import PENDING, Context, Generator, Source, Step, fill
from raftstorm.harness.plugins.session import Watches
from raftstorm.harness.plugins.system import Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.objects import MIN_SUCCESSES, KeyedWorkload, halves

KEYS_PER_GROUP: Final = 4
"""The number of keys in a group."""
RECENT_KEYS: Final = 20
DELETE_SHARE: Final = 0.4
WATCH_S: Final = 0.5
"""How long a watcher waits for an event."""


class WatchGenerator(msgspec.Struct, frozen=True):
    """Generates watch calls. `last` maps each thread to the last index it received."""

    last: Mapping[int, int] = {}

    def next(self, context: Context) -> Step:
        if not context.free:
            return PENDING
        thread = context.some_free_thread()
        watch = Invocation(f="watch", value=self.last.get(thread, 0))
        return fill(watch, context.narrow(1 << thread)), self

    def update(self, context: Context, event: Event) -> Generator:
        if event.f != "watch" or event.type is not EventType.OK or not event.value:
            return self
        index, received, *_ = event.value[-1]
        last = index - 1 if is_compaction(received) else index
        return WatchGenerator({**self.last, context.thread_of(event.process): last})


def writes(number: int, context: Context) -> Invocation:
    return Invocation(f="write", value=number)


def changes(number: int, context: Context) -> Invocation:
    """Changes one, two or three keys. A transaction starts with a put, whose unique value identifies it."""
    first, count = context.rng.below(KEYS_PER_GROUP), max(1, context.rng.below(KEYS_PER_GROUP))
    steps = []
    for position in range(count):
        key = (first + position) % KEYS_PER_GROUP
        deletes = (count == 1 or position > 0) and context.rng.fraction() < DELETE_SHARE
        steps.append([str(key), None if deletes else number * KEYS_PER_GROUP + key])
    return Invocation(f="write", value=steps)


def operations(options: WorkloadOptions, processes: int) -> Source:
    writing, watching = gen.numbered(changes if options.watches_changes else writes), WatchGenerator()
    return halves(writing, watching, options, processes)


async def call(session: Any, invocation: Invocation, min_index: int) -> Response:
    prefix = f"{invocation.key}/"
    if invocation.f == "write":
        return await _write(session, prefix, invocation.value)
    if invocation.f == "watch":
        events = await session.watch(prefix, after=invocation.value, seconds=WATCH_S)
    else:
        events = await session.watch_to_newest(prefix)
    if hasattr(session, "change_keys"):
        return Response(value=[_keyed_event(prefix, *event) for event in events.value], log_index=events.log_index)
    return Response(value=[[index, value] for index, _, value in events.value], log_index=events.log_index)


async def _write(session: Any, prefix: str, value: Any) -> Response:
    """Makes a plain write, or a list of changes. The response lists those that changed something."""
    if not isinstance(value, list):
        response: Response = await session.write(f"{prefix}{value % KEYS_PER_GROUP}", value)
        return response
    response = await session.change_keys({prefix + key: new for key, new in value})
    changed = [[key, new] for key, new in value if prefix + key in response.value]
    return Response(value=changed, log_index=response.log_index)


def _keyed_event(prefix: str, index: int, key: str | None, value: Any) -> list[Any]:
    if key is not None:
        return [index, value, key.removeprefix(prefix)]
    state = None if value is None else {name.removeprefix(prefix): each for name, each in value.items()}
    return [index, {COMPACTED: state}]


def catch_up(options: WorkloadOptions, keys: Sequence[str]) -> Source:
    """Replays the events of the most recent keys in every process, and those of older keys in one."""
    replays = [Invocation(f="catch-up", key=key) for key in keys]
    return [*replays[:-RECENT_KEYS], gen.each_process(replays[-RECENT_KEYS:])]


def create_checkers(options: WorkloadOptions) -> Sequence[Checker]:
    return (WatchedEvents(),)


WORKLOAD: Final = KeyedWorkload(
    name="watch",
    prefix="watch",
    needs=(Watches,),
    call=call,
    operations=operations,
    checkers=create_checkers,
    minimum={"write": MIN_SUCCESSES, "watch": MIN_SUCCESSES},
    final_operations=catch_up,
)
