"""Judges a history by a model: for programs that have a history, ours or anybody's.

    from raftstorm.checkers.library import check, check_bytes

    result = check(history, "cas-register")
    result = check_bytes(data, "kv", format="porcupine-kv")
    print(result.verdict, result.algorithm, [anomaly.text for anomaly in result.anomalies])

A model is the name of the object that the operations used: which operations it has, what it holds at first, and which
checker judges it. MODELS has a row for each. To add a model, add a row; nothing else knows their names.

A wrong request raises, with one sentence, and is never a verdict:

    UnknownModel, UnknownFormat   there is none of that name
    UnknownLevel                  there is no such isolation level, or the model has none
    BadInitial                    the object cannot begin with that value
    HistoryError                  the bytes are not a history, or have an operation that the model lacks, with its line

If something goes wrong while judging (time, memory, a mistake in the checker), the verdict is unknown, with the reason.
So it is for a history in which nothing succeeded.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Budget, Checker, NotOfModel, Recording
from raftstorm.checkers.formats import AUTO, UnknownFormat, read
from raftstorm.checkers.history import History, HistoryError
from raftstorm.checkers.judge import judge_one
from raftstorm.checkers.operation import Table
from raftstorm.checkers.stats import unless_nothing_succeeded
from raftstorm.checkers.verdict import Result, Verdict, merge

DEFAULT: Final = msgspec.UNSET
"""For `initial`: the model's usual first value (null is a value too)."""


class UnknownModel(ValueError):
    """`str(error)` is one sentence, with the nearest name."""


class BadInitial(ValueError):
    """`str(error)` is one sentence."""


class UnknownLevel(ValueError):
    """There is no such isolation level, or the model has none. `str(error)` is one sentence."""


def anything(initial: Any) -> None:
    """An object that can begin with any value."""


@dataclass(frozen=True, kw_only=True)
class Model:
    """One row: an object that histories can be judged by."""

    name: str
    about: str
    """A short description for lists."""
    functions: Collection[str]
    """The `f` of its operations (docs/reference/history-format.md, Operations). The checker validates their values: it
    raises NotOfModel (checkers/checker.py) for an invalid one."""
    checker: Callable[[Any], Checker]
    """The checker for an object that holds this value at first."""
    initial: Any = None
    """The default for what it holds at first."""
    accept: Callable[[Any], None] = anything
    """Raises ValueError, with a description of valid values, for an initial value that the object cannot hold."""
    promising: Callable[[str], Checker] | None = None
    """For transactions: the checker for a system that promises this isolation level
    (checkers/transactions/models.py)."""
    nil_reads_say_nothing: bool = False
    """Whether the value of an ok read of nil is unknown in Knossos' model of it. That is then the default for its
    format (jepsen-edn)."""


def text(initial: Any) -> None:
    if not isinstance(initial, str):
        raise ValueError("a string, since others are appended to it")


def nothing(initial: Any) -> None:
    """An object whose keys all begin empty."""
    if initial is not None:
        raise ValueError("null: every key begins empty")


def a_register(initial: Any) -> Checker:
    from raftstorm.checkers.linearizability import Linearizability

    return Linearizability(initial=initial)


def list_append(level: str = "strict-serializable") -> Checker:
    from raftstorm.checkers.transactions import ListAppend

    return ListAppend(level)


def rw_register(level: str = "strict-serializable") -> Checker:
    from raftstorm.checkers.transactions import RwRegister

    return RwRegister(level)


def a_bank(name: str, about: str, *, negative_allowed: bool = False) -> Model:
    def accept(initial: Any) -> None:
        from raftstorm.checkers.invariants.lone_bank import accept_initial

        accept_initial(initial)

    def checker(initial: Any) -> Checker:
        from raftstorm.checkers.invariants.lone_bank import LoneBank

        return LoneBank(initial, negative_allowed=negative_allowed)

    return Model(name=name, about=about, functions=("read", "transfer"), checker=checker, accept=accept)


def long_fork(initial: Any) -> Checker:
    from raftstorm.checkers.invariants.long_fork import LongFork

    return LongFork()


def causal_reverse(initial: Any) -> Checker:
    from raftstorm.checkers.invariants.causal_reverse import CausalReverse

    return CausalReverse()


def monotonic(initial: Any) -> Checker:
    """In each process's own order, as Jepsen's workload of that name promises."""
    from raftstorm.checkers.invariants.monotonic import Monotonic

    return Monotonic(order="process")


def an_object(name: str, about: str, *functions: str, nil_reads_say_nothing: bool = False) -> Model:
    """The row of an object that has a sequential specification in checkers/models, with its operations."""

    def accept(initial: Any) -> None:
        from raftstorm.checkers.models import MODELS

        MODELS[name].given(initial)

    def checker(initial: Any) -> Checker:
        from raftstorm.checkers.objects import ObjectLinearizability

        return ObjectLinearizability(name, initial)

    return Model(
        name=name,
        about=about,
        functions=functions,
        checker=checker,
        accept=accept,
        nil_reads_say_nothing=nil_reads_say_nothing,
    )


_ROWS: Final = (
    Model(
        name="register",
        about="one value a key",
        functions=("read", "write"),
        checker=a_register,
        nil_reads_say_nothing=True,
    ),
    Model(
        name="cas-register",
        about="one value a key, with compare-and-set",
        functions=("read", "write", "cas"),
        checker=a_register,
        nil_reads_say_nothing=True,
    ),
    Model(
        name="kv",
        about="one string a key",
        functions=("get", "put", "append"),
        checker=a_register,
        initial="",
        accept=text,
    ),
    Model(
        name="list-append",
        about="transactions over lists: txn of append, r; strict serializability",
        functions=("txn",),
        checker=lambda initial: list_append(),
        promising=list_append,
        accept=nothing,
    ),
    Model(
        name="rw-register",
        about="transactions over registers: txn of w, r; strict serializability",
        functions=("txn",),
        checker=lambda initial: rw_register(),
        promising=rw_register,
        accept=nothing,
    ),
    an_object(
        "multi-register",
        "one value a key, several keys at once: txn of reads and writes",
        "txn",
        nil_reads_say_nothing=True,
    ),
    an_object("mutex", "a lock: acquire, release by anyone", "acquire", "release"),
    an_object("owner-mutex", "a lock: acquire, release by the process that acquired it", "acquire", "release"),
    an_object("reentrant-mutex", "a lock that its holder can acquire again", "acquire", "release"),
    an_object("fenced-mutex", "a lock whose tokens grow with every acquire", "acquire", "release"),
    an_object("fifo-queue", "first in, first out: enqueue, dequeue, drain", "enqueue", "dequeue", "drain"),
    an_object("unordered-queue", "a queue in no order: enqueue, dequeue, drain", "enqueue", "dequeue", "drain"),
    an_object("stack", "last in, first out: push, pop", "push", "pop"),
    an_object("set", "elements: add, remove, contains, read", "add", "remove", "contains", "read"),
    an_object("counter", "a sum: add, read", "add", "read"),
    a_bank("bank", "accounts, none below zero: transfer, read of all"),
    a_bank("overdraft-bank", "accounts that may go below zero: transfer, read of all", negative_allowed=True),
    Model(
        name="long-fork",
        about="keys inserted once, read in groups: all see the inserts in one order",
        functions=("txn",),
        checker=long_fork,
        accept=nothing,
    ),
    Model(
        name="causal-reverse",
        about="elements inserted once: who sees one sees all that were acknowledged before it was sent",
        functions=("write", "add", "remove", "read", "txn"),
        checker=causal_reverse,
        accept=nothing,
    ),
    Model(
        name="monotonic",
        about="numbers that only grow: no process sees one fall",
        functions=("inc", "read", "txn"),
        checker=monotonic,
        accept=nothing,
    ),
)
MODELS: Final[Mapping[str, Model]] = {row.name: row for row in _ROWS}


def model_named(name: str) -> Model:
    """Raises UnknownModel, with the nearest name."""
    if name in MODELS:
        return MODELS[name]
    nearest = get_close_matches(name, MODELS, n=1)
    hint = f"did you mean {nearest[0]!r}?" if nearest else f"there are: {', '.join(MODELS)}."
    raise UnknownModel(f"There is no model named {name!r}: {hint}")


def checker_for(model: str, *, initial: Any = DEFAULT, expect: str | None = None) -> Checker:
    """The checker that judges histories by a model. Raises UnknownModel, UnknownLevel and BadInitial."""
    row = model_named(model)
    if expect is not None:
        return _promising(row, expect)
    if initial is DEFAULT:
        return row.checker(row.initial)
    try:
        row.accept(initial)
    except ValueError as error:
        shown = msgspec.json.encode(initial).decode()
        raise BadInitial(f"A {row.name} cannot begin with {shown}: its initial value is {error}.") from error
    return row.checker(initial)


def _promising(row: Model, level: str) -> Checker:
    if row.promising is None:
        able = ", ".join(each.name for each in _ROWS if each.promising is not None)
        raise UnknownLevel(f"Only transactions have an isolation level ({able}), a {row.name} has none.")
    from raftstorm.checkers.transactions.models import ALIASES, STRONGER, canonical_model

    try:
        return row.promising(canonical_model(level))
    except ValueError as error:
        nearest = get_close_matches(level, (*STRONGER, *ALIASES), n=1)
        hint = f"did you mean {nearest[0]!r}?" if nearest else f"there are: {', '.join(STRONGER)}."
        raise UnknownLevel(f"There is no isolation level named {level!r}: {hint}") from error


def check(
    history: History,
    model: str,
    *,
    initial: Any = DEFAULT,
    expect: str | None = None,
    budget: Budget | None = None,
    clock: Callable[[], float] = lambda: 0.0,
) -> Result:
    """Judges all operations of a history by a model, and reads of registers that promise less than it by their own
    promise (checkers/read_modes.py). Without a budget there is no time limit.

    `expect`: for transactions, the isolation level that the system promises; None: strict serializability. `clock`
    returns seconds, for `Result.seconds`: checkers look at no clock of their own. Raises UnknownModel, UnknownLevel,
    BadInitial, and HistoryError if the history has an operation that the model lacks."""
    row, checker = model_named(model), checker_for(model, initial=initial, expect=expect)
    _refuse_foreign(history, row)
    budget = budget or Budget()

    def judged(part: History) -> Result:
        try:
            return judge_one(checker, Recording(part), budget, clock, let_through=(NotOfModel,))
        except NotOfModel as error:
            raise HistoryError(history.line_of(error.event), f"{error.why} (judged as {row.name})") from error

    if STRONG_READS.issuperset(history.read_modes):
        return unless_nothing_succeeded(judged(history), history)
    from raftstorm.checkers.read_modes import parted, weaker_reads  # which take all that grades reads

    by_promise = parted(history, row.name)
    result = judged(by_promise.strong)
    if by_promise.weaker is not None:
        graded = weaker_reads(row.initial if initial is DEFAULT else initial)
        result = _together(result, judge_one(graded, Recording(by_promise.weaker), budget, clock))
    return unless_nothing_succeeded(result, history)


STRONG_READS: Final = frozenset(("linearizable", "lease"))
"""The read modes that promise what every model requires."""


def _together(judged: Result, graded: Result) -> Result:
    """One result, combined from those of the model and of the weaker reads."""
    verdict = merge((judged.verdict, graded.verdict))
    reasons = [result.reason for result in (judged, graded) if result.reason]
    return msgspec.structs.replace(
        judged,
        verdict=verdict,
        anomalies=[*judged.anomalies, *graded.anomalies],
        reason="; ".join(reasons) if verdict is Verdict.UNKNOWN else None,
        operations=judged.operations + graded.operations,
        details={**judged.details, **graded.details},
        seconds=judged.seconds + graded.seconds,
    )


OF_KNOSSOS: Final = "multi-register"
"""A model whose transactions look like Elle's but are Knossos' own, with other names for steps."""


def load(
    data: bytes,
    model: str,
    *,
    format: str = AUTO,
    nil_reads_say_nothing: bool | None = None,
    keyed: bool | None = None,
) -> tuple[History, str]:
    """The history in a file's bytes, to be judged by a model, and the format that it had.

    `nil_reads_say_nothing` is only for jepsen-edn: whether the value of an ok read of nil is unknown. None: as in
    Knossos' own model of that object. `keyed`: whether values are [key value]; None: the events decide. Raises
    UnknownModel, UnknownFormat and HistoryError."""
    if nil_reads_say_nothing is None:
        nil_reads_say_nothing = model_named(model).nil_reads_say_nothing
    return read(data, format, nil_reads_say_nothing=nil_reads_say_nothing, of_elle=model != OF_KNOSSOS, keyed=keyed)


def check_bytes(
    data: bytes,
    model: str,
    *,
    format: str = AUTO,
    nil_reads_say_nothing: bool | None = None,
    keyed: bool | None = None,
    initial: Any = DEFAULT,
    expect: str | None = None,
    budget: Budget | None = None,
    clock: Callable[[], float] = lambda: 0.0,
) -> Result:
    """`load` and `check` in one. Anomalies identify events by their position in the file, from 0."""
    history, _ = load(data, model, format=format, nil_reads_say_nothing=nil_reads_say_nothing, keyed=keyed)
    return check(history, model, initial=initial, expect=expect, budget=budget, clock=clock)


def _refuse_foreign(history: History, model: Model) -> None:
    known = frozenset(model.functions)
    if isinstance(history.operations, Table) and known.issuperset(history.operations.functions()):
        return
    first = next((operation for operation in history.operations if operation.f not in known), None)
    if first is None:
        return
    has = ", ".join(model.functions)
    raise HistoryError(history.line_of(first.invoked), f"a {model.name} has no {first.f!r}, but {has}")


__all__ = [
    "DEFAULT",
    "MODELS",
    "BadInitial",
    "HistoryError",
    "Model",
    "UnknownFormat",
    "UnknownLevel",
    "UnknownModel",
    "check",
    "check_bytes",
    "checker_for",
    "load",
    "model_named",
]
