"""The functions from which `raftstorm.checkers.library` built its models, before it had a catalogue."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from raftstorm.checkers.catalog.model_catalog import MODELS, Model, object_model
from raftstorm.checkers.checker import Checker


def a_bank(name: str, about: str, *, negative_allowed: bool = False) -> Model:
    return replace(MODELS["overdraft-bank" if negative_allowed else "bank"], name=name, about=about)


def an_object(name: str, about: str, *functions: str, nil_reads_say_nothing: bool = False) -> Model:
    return object_model(name, about, *(functions or MODELS[name].functions), ignore_nil_reads=nil_reads_say_nothing)


def long_fork(initial: Any) -> Checker:
    return MODELS["long-fork"].checker(initial)


def causal_reverse(initial: Any) -> Checker:
    return MODELS["causal-reverse"].checker(initial)


def monotonic(initial: Any) -> Checker:
    return MODELS["monotonic"].checker(initial)
