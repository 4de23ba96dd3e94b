"""Infers the model from a history's operations when --model is not given."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Final

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.model_catalog import MODELS, UnknownModel

SAMPLE_SIZE: Final = 100


def infer_model(history: History) -> str:
    """Returns the name of the only model that fits. Raises UnknownModel, listing the candidates, if that is unclear."""
    candidates = _candidates(history)
    if len(candidates) == 1:
        return candidates[0]
    functions = ", ".join(repr(f[:40]) for f in sorted(history.functions)[:10])
    if candidates:
        raise UnknownModel(f"Several models have the operations {functions}: pass --model {' or '.join(candidates)}.")
    raise UnknownModel(
        f"No built-in model has the operations {functions}: rename them, as in --map f.read=NAME,f.write=NAME, or pass "
        "a custom model with --model FILE.py."
    )


def _candidates(history: History) -> Sequence[str]:
    functions = history.functions
    if functions == {"txn"} and (models := _transaction_models(history)):
        return models
    if functions == {"txn"} and isinstance(history.operations[0].invoke.value, dict):
        return ("etcd",)
    if "write" in functions and functions <= {"read", "write"}:
        events = [*islice(history.events, SAMPLE_SIZE)]
        with_lists = {e.f for e in events if e.type is EventType.OK and isinstance(e.value, list)}
        return ("register", "causal-reverse") if with_lists == {"read"} else ("register",)
    if functions & {"get", "put"} and functions <= {
        *MODELS["cas-register"].functions,
        *MODELS["cas-register"].rewrites,
    }:
        values = (event.value for event in islice(history.events, SAMPLE_SIZE) if event.f in ("get", "put"))
        if not (functions <= {*MODELS["kv"].functions} and all(isinstance(each, str | None) for each in values)):
            return ("cas-register" if "cas" in functions else "register",)
    if functions == {"add", "read"}:
        reads = [op for op in history.operations if op.f == "read" and op.outcome is EventType.OK]
        kinds = {type(op.value) for op in reads if op.value is not None}
        # Marked final reads suggest that the system guarantees only convergence.
        final = any(op.invoke.final for op in reads)
        if kinds == {int}:
            return ("counter", "g-counter", "pn-counter") if final else ("counter",)
        if kinds == {list}:
            return ("set", "g-set") if final else ("set",)
    models = [name for name, model in MODELS.items() if functions <= {*model.functions}]
    return ("set",) if "remove" in functions and "set" in models else models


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
    return ()
