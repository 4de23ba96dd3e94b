"""Generates transactions for the append and rw-register workloads.

A transaction has one to four reads and writes. Values are unique per key, so each read identifies its writer. Keys are
retired after a while, since a read returns the whole list. For a system that declares its isolation level, which is
then what the test is about, some transactions are longer, and keys differ in popularity and lifetime.

Some transactions contain a condition that is always false. They must abort, so seeing one of their writes violates
atomicity.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.operations.transaction_conditions import NEVER_SET
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import PENDING, Context, Generator, Rng, Source, Step, fill
from raftstorm.harness.plugins.session import Transactions
from raftstorm.harness.plugins.system import Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.client import Call
from raftstorm.workloads.objects import KeyedWorkload
from raftstorm.workloads.register_generator import key_name

MAX_STEPS: Final = 4
WRITES_PER_KEY: Final = 48
USUAL_OPS_PER_KEY: Final = 300
"""A key is retired after this many writes. That scales with `--ops-per-key`, whose default this is."""
LIFETIMES: Final = (1, 0.1, 0.5, 0.1, 0.25)
"""Varied keys get these shares of it in turn. Some bugs concern only a row that has just been inserted."""
KEYS_PER_FINAL_READ: Final = 10
"""The number of keys per final read transaction."""


ABORT_SHARE: Final = 0.1
"""The fraction of transactions that are made to abort."""


MIN_TRANSACTIONS: Final = 40
"""The minimum number of successful transactions, which the final reads alone do not reach."""


class Key(msgspec.Struct, frozen=True):
    """An active key, with its number, its count of attempted writes, and how many of those may have succeeded."""

    number: int
    sent: int = 0
    written: int = 0


class TransactionGenerator(msgspec.Struct, frozen=True):
    """Generates transactions over a few keys. `fresh` is the number of the next unused key."""

    prefix: str
    write: str
    """The name of a write: "append" or "w"."""
    keys: tuple[Key, ...]
    fresh: int
    abort_share: float = ABORT_SHARE
    writes_per_key: float = WRITES_PER_KEY
    varies: bool = False

    def next(self, context: Context) -> Step:
        if not context.free:
            return PENDING
        after, steps = self, list[list[Any]]()
        is_long = self.varies and context.rng.below(4) == 0
        for _ in range(1 + context.rng.below(2 * MAX_STEPS if is_long else MAX_STEPS)):
            step, after = after._step(context.rng)
            steps.append(step)
        if context.rng.fraction() < self.abort_share:
            steps.insert(1 + context.rng.below(len(steps)), self._never())
        return fill(Invocation(f="txn", value=steps), context), after

    def _never(self) -> list[Any]:
        """Returns a condition that is always false."""
        return ["at-least", self.prefix + NEVER_SET, 1]

    def _step(self, rng: Rng) -> tuple[list[Any], TransactionGenerator]:
        slot = rng.below(len(self.keys))
        if self.varies:
            slot = min(slot, rng.below(2 * len(self.keys)))
        if rng.group is not None:  # two keys, since most anomalies of transactions need that many
            slot = (rng.choose_key(len(self.keys)) + slot % 2) % len(self.keys)
        key = self.keys[slot]
        name = key_name(self.prefix, key.number)
        if rng.fraction() < 0.5:
            return ["r", name, None], self
        return [self.write, name, key.sent + 1], self._with(slot, Key(key.number, key.sent + 1, key.written))

    def update(self, context: Context, event: Event) -> Generator:
        """Counts the writes that may have succeeded.

        Failed writes are ignored, so that an outage does not retire keys before they are read.
        """
        if event.f != "txn" or event.type not in (EventType.OK, EventType.INFO):
            return self
        counts = Counter(name for kind, name, _ in event.value if kind == self.write)
        after = self
        for slot, key in enumerate(self.keys):
            if written := counts[key_name(self.prefix, key.number)]:
                after = after._with(slot, Key(key.number, key.sent, key.written + written))
        return after

    def _with(self, slot: int, key: Key) -> TransactionGenerator:
        """Updates the key in a slot, or replaces it with a new key once it has reached its write limit."""
        share = LIFETIMES[key.number % len(LIFETIMES)] if self.varies else 1
        used_up = key.written >= max(2, share * self.writes_per_key)
        now = Key(self.fresh) if used_up else key
        keys = (*self.keys[:slot], now, *self.keys[slot + 1 :])
        return msgspec.structs.replace(self, keys=keys, fresh=self.fresh + used_up)


def no_operations(options: WorkloadOptions, processes: int) -> Source:
    """Generates no per-key operations, since transactions span keys."""
    return None


def read_all(options: WorkloadOptions, keys: Sequence[str]) -> Source:
    """Reads all keys in small transactions, then lets every process read the newest ones."""
    batches = [keys[start : start + KEYS_PER_FINAL_READ] for start in range(0, len(keys), KEYS_PER_FINAL_READ)]
    everything = [reads(batch) for batch in batches]
    return [*everything, gen.each_process(everything[-1:])]


def reads(keys: Sequence[str]) -> Invocation:
    return Invocation(f="txn", value=[["r", key, None] for key in keys])


async def call(session: Transactions, invocation: Invocation, min_index: int) -> Response:
    return await session.transact(invocation.value)


@dataclass(frozen=True, kw_only=True)
class TransactionWorkload(KeyedWorkload):
    """A workload of multi-key transactions. `write` is the name of the write step."""

    write: str
    needs: Sequence[type] = (Transactions,)
    call: Call = call
    operations: Callable[[WorkloadOptions, int], Source] = no_operations
    final_operations: Callable[[WorkloadOptions, Sequence[str]], Source] = read_all

    def generator(self, options: WorkloadOptions, processes: int) -> Generator:
        fresh = options.first_key + options.keys
        keys = tuple(map(Key, range(options.first_key, fresh)))
        abort_share = 0.0 if "at-least" in options.omitted_operations else ABORT_SHARE
        if options.first_key:  # probes have only a few keys
            return TransactionGenerator(self.prefix, self.write, keys, fresh, abort_share)
        writes = WRITES_PER_KEY * options.ops_per_key / USUAL_OPS_PER_KEY
        return TransactionGenerator(
            self.prefix, self.write, keys, fresh, abort_share, writes, options.varies_transactions
        )
