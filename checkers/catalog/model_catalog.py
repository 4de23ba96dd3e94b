"""The models that --model accepts: their operations, initial values and checkers.

To add a model, add it to `_ENTRIES`. Checkers are imported on first use, because importing all of them takes longer
than checking a short history.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

import msgspec

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.errors import suggest
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History

if TYPE_CHECKING:
    from raftstorm.checkers.catalog.custom_model import StepModel


SAMPLE_SIZE: Final = 100
"""The number of events whose values are examined to infer a model."""


class UnknownModel(ValueError):
    """The model does not exist, is incomplete, or cannot be inferred."""


def accept_any(initial: Any) -> None:
    """Accepts every initial value."""


@dataclass(frozen=True, kw_only=True)
class Model:
    """A kind of object that a history can be checked against."""

    name: str
    about: str
    functions: Collection[str]
    """The names of its operations; empty if any name is allowed. The checker validates their values."""
    checker: Callable[[Any], Checker]
    """Creates the checker for a given initial value."""
    initial: Any = None
    accept: Callable[[Any], None] = accept_any
    """Validates an initial value. Raises ValueError with a description of the valid ones."""
    checker_for_level: Callable[..., Checker] | None = None
    """For transactions, creates the checker for an isolation level and, unless it is the default, an initial value."""
    ignore_nil_reads: bool = False
    """True for registers, where Knossos treats a read of nil as having no result (see nil_reads.py)."""
    empty: Any = None
    """The value that a read of nil stands for: the object does not exist yet."""
    rewrites: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """The event fields to replace, by operation. For example, {"get": {"f": "read"}} checks each get as a read."""
    booleans: Collection[str] = ()
    """The updates that may return whether they had an effect. `boolean_checker` handles such histories."""
    boolean_checker: Callable[[Any], Checker] | None = None
    ordered_results: bool = False
    """True if the order of the elements that a read or drain returns is checked."""
    unsupported: Mapping[str, str] = field(default_factory=dict)
    """Operations that belong to such a system but cannot be checked, with the reason."""
    raw_responses: bool = False
    """True if the checker interprets all responses itself, so that response_validation.py must not touch them."""


def accept_string(initial: Any) -> None:
    if not isinstance(initial, str):
        raise ValueError("a string")


def accept_null(initial: Any) -> None:
    if initial is not None:
        raise ValueError("null, because every key starts empty")


def _accept_integer(initial: Any) -> None:
    if type(initial) is not int:
        raise ValueError("an integer")


def register_checker(initial: Any, *, has_refusals: bool = False) -> Checker:
    from raftstorm.checkers.linearizability import Linearizability

    return Linearizability(initial=initial, has_refusals=has_refusals)


def list_append(level: str = "strict-serializable") -> Checker:
    from raftstorm.checkers.transactions import ListAppend

    return ListAppend(level)


def rw_register(level: str = "strict-serializable", initial: Any = None) -> Checker:
    from raftstorm.checkers.transactions import RwRegister

    return RwRegister(level, initial=initial)


def _invariant_checker(name: str, initial: Any) -> Checker:
    from raftstorm.checkers.invariants import CausalReverse, LongFork, Monotonic, TotalQueue, UniqueIds
    from raftstorm.checkers.invariants.convergence import ConvergentCounter, ConvergentSet
    from raftstorm.checkers.invariants.imported_bank import BankFromFile
    from raftstorm.checkers.invariants.imported_kafka import KafkaFromFile

    checkers: dict[str, Callable[[], Checker]] = {
        "bank": lambda: BankFromFile(initial),
        "overdraft-bank": lambda: BankFromFile(initial, negative_allowed=True),
        "long-fork": LongFork,
        "causal-reverse": CausalReverse,
        "monotonic": lambda: Monotonic(order="process"),  # Jepsen's workload guarantees only per-process order
        "unique-ids": UniqueIds,
        "g-counter": lambda: ConvergentCounter(initial, grow_only=True),
        "pn-counter": lambda: ConvergentCounter(initial),
        "g-set": ConvergentSet,
        "broadcast": ConvergentSet,
        "kafka": KafkaFromFile,
        "total-queue": lambda: TotalQueue(at_least_once=True, last_dequeue_drains=True),
    }
    return checkers[name]()


def _step_checker(name: str, initial: Any) -> Checker:
    from raftstorm.checkers.catalog.custom_model import StepLinearizability
    from raftstorm.checkers.models.echo import Echo
    from raftstorm.checkers.models.etcd import Etcd

    models: dict[str, Callable[[], StepModel]] = {"echo": Echo, "etcd": Etcd}
    return StepLinearizability(models[name]())


def _accept_balances(initial: Any) -> None:
    from raftstorm.checkers.invariants.imported_bank import accept_initial

    accept_initial(initial)


def _register(name: str, about: str, *functions: str, **fields: Any) -> Model:
    fields.setdefault(
        "rewrites", {"get": {"f": "read"}, "put": {"f": "write"}, "delete": {"f": "write", "value": None}}
    )
    return Model(name=name, about=about, functions=functions, checker=register_checker, **fields)


def _transactions(name: str, about: str, **fields: Any) -> Model:
    return Model(name=name, about=about, functions=("txn",), raw_responses=True, **fields)


def _invariant(name: str, about: str, *functions: str, **fields: Any) -> Model:
    fields.setdefault("accept", accept_null)
    return Model(name=name, about=about, functions=functions, checker=partial(_invariant_checker, name), **fields)


def _step_function(name: str, about: str, *functions: str) -> Model:
    checker = partial(_step_checker, name)
    return Model(name=name, about=about, functions=functions, checker=checker, accept=accept_null, raw_responses=True)


def _object_checker(name: str, initial: Any) -> Checker:
    from raftstorm.checkers.objects import ObjectLinearizability

    return ObjectLinearizability(name, initial)


def object_model(name: str, about: str, *functions: str, **fields: Any) -> Model:
    """Creates the entry for a sequential specification in checkers/models."""

    def accept(initial: Any) -> None:
        from raftstorm.checkers.models import MODELS as SPECIFICATIONS

        SPECIFICATIONS[name].initial_calls(initial)  # raises ValueError for an invalid initial value

    checker = partial(_object_checker, name)
    return Model(name=name, about=about, functions=functions, checker=checker, accept=accept, **fields)


_COUNTER: Final[Mapping[str, Any]] = {"initial": 0, "empty": 0, "accept": _accept_integer}
_QUEUE: Final = ("enqueue", "dequeue", "drain")
_NO_REDELIVERY: Final = {"abandon-delivery": "if the queue may redeliver and reorder, pass --model total-queue"}
_ENTRIES: Final = (
    _register("register", "one value per key", "read", "write", ignore_nil_reads=True),
    _register(
        "cas-register",
        "one value per key, with compare-and-set",
        *("read", "write", "cas"),
        ignore_nil_reads=True,
        booleans=("cas",),
        boolean_checker=partial(register_checker, has_refusals=True),
    ),
    _register(
        "kv",
        "one string per key",
        *("get", "put", "append", "delete"),
        initial="",
        empty="",
        accept=accept_string,
        rewrites={"delete": {"f": "put", "value": ""}},
    ),
    _transactions(
        "list-append",
        "transactions over lists",
        checker=lambda initial: list_append(),
        checker_for_level=list_append,
        ordered_results=True,
        accept=accept_null,
    ),
    _transactions(
        "rw-register",
        "transactions over registers",
        checker=lambda initial: rw_register(initial=initial),
        checker_for_level=rw_register,
    ),
    object_model("multi-register", "atomic reads and writes of several keys", "txn", ignore_nil_reads=True),
    object_model("mutex", "a lock that any process may release", "acquire", "release"),
    object_model("owner-mutex", "a lock that only its holder may release", "acquire", "release"),
    object_model("reentrant-mutex", "a lock that its holder may acquire again", "acquire", "release"),
    object_model("fenced-mutex", "a lock with increasing fencing tokens", "acquire", "release"),
    object_model(
        "fifo-queue", "a first-in, first-out queue", *_QUEUE, ordered_results=True, unsupported=_NO_REDELIVERY
    ),
    object_model("unordered-queue", "a queue that delivers in any order", *_QUEUE, unsupported=_NO_REDELIVERY),
    _invariant("total-queue", "a queue that may redeliver and reorder", *_QUEUE, "abandon-delivery"),
    object_model("stack", "a last-in, first-out stack", "push", "pop"),
    object_model(
        "set",
        "a linearizable set",
        *("add", "remove", "contains", "read"),
        empty=[],
        booleans=("add", "remove"),
        boolean_checker=partial(_object_checker, "set"),
    ),
    object_model("counter", "a linearizable counter", "add", "read", empty=0),
    _invariant("bank", "accounts that never go below zero", "read", "transfer", accept=_accept_balances),
    _invariant("overdraft-bank", "accounts that may go below zero", "read", "transfer", accept=_accept_balances),
    _invariant("long-fork", "all readers see inserts in the same order", "txn", raw_responses=True),
    _invariant(
        "causal-reverse", "inserts become visible in real-time order", "write", "add", "remove", "read", "txn", empty=[]
    ),
    _invariant("monotonic", "no process sees a number decrease", "inc", "read", "txn", raw_responses=True),
    _invariant("unique-ids", "no id is generated twice", "generate"),
    _invariant("g-counter", "an eventually consistent grow-only counter", "add", "read", **_COUNTER),
    _invariant("pn-counter", "an eventually consistent counter", "add", "read", **_COUNTER),
    _invariant("g-set", "an eventually consistent grow-only set", "add", "read", empty=[]),
    _invariant(
        "broadcast", "messages reach every node", "broadcast", "read", empty=[], rewrites={"broadcast": {"f": "add"}}
    ),
    _invariant(
        "kafka",
        "logs with offsets",
        *("send", "poll", "assign", "subscribe", "crash", "commit-offset", "fetch-offset", "debug-topic-partitions"),
        unsupported={"txn": "Kafka's transactions are not supported"},
        raw_responses=True,
    ),
    _step_function("echo", "each response repeats its request", "echo"),
    _step_function(
        "etcd", "etcd's key-value API", "range", "txn", "leaseGrant", "leaseRevoke", "compact", "defragment"
    ),
)
MODELS: Final[Mapping[str, Model]] = {model.name: model for model in _ENTRIES}
MAELSTROM_WORKLOADS: Final[Mapping[str, str]] = {
    "lin-kv": "cas-register",
    "txn-list-append": "list-append",
    "txn-rw-register": "rw-register",
    **{name: name for name in ("broadcast", "echo", "g-counter", "g-set", "pn-counter", "unique-ids")},
}


def model_named(name: str) -> Model:
    """Looks up a model by its own name or by the name of a Maelstrom workload. Raises UnknownModel."""
    if name not in MODELS and name not in MAELSTROM_WORKLOADS:
        raise UnknownModel(f"There is no model named {name!r}: {suggest(name, {**MODELS, **MAELSTROM_WORKLOADS})}")
    return MODELS[MAELSTROM_WORKLOADS.get(name, name)]


def resolve_model(model: str | Model | StepModel, name: str | None = None) -> Model:
    """Returns the catalog entry for a name, or creates one for a custom model. Raises UnknownModel."""
    if isinstance(model, str):
        return model_named(model)
    if isinstance(model, Model):
        return model
    from raftstorm.checkers.catalog.custom_model import StepLinearizability

    name = name or str(getattr(model, "__name__", type(model).__name__))
    if not hasattr(model, "initial") or not callable(getattr(model, "step", None)):
        raise UnknownModel(f"The model {name} must define `initial` and `step(state, op)`.")
    checker = partial(StepLinearizability, model)
    return Model(
        name=name, about="a custom model", functions=(), checker=checker, initial=msgspec.UNSET, raw_responses=True
    )


def infer_model(history: History) -> str:
    """Returns the name of the only model that fits. Raises UnknownModel, listing the candidates, if that is unclear."""
    candidates = _candidates(history)
    if len(candidates) == 1:
        return candidates[0]
    functions = ", ".join(repr(f[:40]) for f in sorted(history.functions)[:10])
    if candidates:
        raise UnknownModel(f"Several models have the operations {functions}: pass --model {' or '.join(candidates)}.")
    raise UnknownModel(
        f"No built-in model has the operations {functions}: if they are a model's operations under other names, pass "
        "--map f.OPERATION=NAME for each; otherwise pass a custom model with --model FILE.py."
    )


def _candidates(history: History) -> Sequence[str]:
    """Returns the models that fit the names of a history's operations and, where those are ambiguous, their values."""
    functions = history.functions
    may_be_transactions = "txn" in functions and functions <= {"txn", *MODELS["kafka"].functions}
    if may_be_transactions and (models := _transaction_models(history)):
        return models
    if functions == {"txn"} and isinstance(history.operations[0].invoke.value, dict):
        return ("etcd",)
    if "write" in functions and functions <= {"read", "write"}:
        return ("register", "causal-reverse") if _only_reads_return_lists(history) else ("register",)
    if _is_register_with_get_and_put(history):
        return ("cas-register" if "cas" in functions else "register",)
    if functions == {"add", "read"} and (models := _counter_or_set_models(history)):
        return models
    models = [name for name, model in MODELS.items() if functions <= {*model.functions}]
    if not models and {"send", "poll"} <= functions:  # checking it then reports which operation is not supported
        return ("kafka",)
    return ("set",) if "remove" in functions and "set" in models else models


def _only_reads_return_lists(history: History) -> bool:
    events = islice(history.events, SAMPLE_SIZE)
    return {event.f for event in events if event.type is EventType.OK and isinstance(event.value, list)} == {"read"}


def _is_register_with_get_and_put(history: History) -> bool:
    """Returns True if a history uses get and put, but has values or operations that the kv model does not accept."""
    functions = history.functions
    register = MODELS["cas-register"]
    fits_register = functions <= {*register.functions, *register.rewrites}
    if not fits_register or functions.isdisjoint({"get", "put"}):
        return False
    values = (event.value for event in islice(history.events, SAMPLE_SIZE) if event.f in ("get", "put"))
    fits_kv = functions <= {*MODELS["kv"].functions} and all(isinstance(value, str | None) for value in values)
    return not fits_kv


def _counter_or_set_models(history: History) -> Sequence[str]:
    reads = [op for op in history.operations if op.f == "read" and op.outcome is EventType.OK]
    kinds = {type(op.value) for op in reads if op.value is not None}
    # Marked final reads suggest that the system guarantees only convergence.
    has_final_reads = any(op.invoke.final for op in reads)
    if kinds == {int}:
        return ("counter", "g-counter", "pn-counter") if has_final_reads else ("counter",)
    if kinds == {list}:
        return ("set", "g-set") if has_final_reads else ("set",)
    return ()


def _transaction_models(history: History) -> Sequence[str]:
    for event in history.events:
        if event.f == "txn" and isinstance(event.value, list):
            for step in event.value:
                match step:
                    case ["append", _, _]:
                        return ("list-append",)
                    case ["w", _, _]:
                        return ("rw-register",)
                    case ["write" | "read", _, _]:
                        return ("multi-register",)
                    case ["send" | "poll", *_]:
                        return ("kafka",)
    return ()
