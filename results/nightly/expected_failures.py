"""Failures that a team knows of and has no reason to be red about, as people write them: "etcd: lock held twice"."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from raftstorm.results.failure import Failure

_WORD: Final = re.compile(r"[^\W_]+")


def is_expected(failure: Failure, expected: Iterable[str]) -> bool:
    """Whether one of these texts has only words that the failure has too, in whatever order: of its system, workload,
    checker, kind and rule."""
    told = _words(" ".join((failure.system, failure.workload, failure.checker, failure.kind, failure.rule)))
    return any(words and words <= told for words in map(_words, expected))


def _words(text: str) -> set[str]:
    return set(_WORD.findall(text.lower()))
