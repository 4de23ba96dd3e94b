"""Patterns for known failures, as given to `--expected`: a name, and optionally a circumstance, forms and a text.

votes-are-durable-first
etcd: lock held twice
queue: lost after a failover
stale read with form hpersist
Crash freedom containing progress.c:213
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from difflib import get_close_matches
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.raft.catalog import INVARIANTS, invariant_title
from raftstorm.checkers.servers.stack_traces import short_error
from raftstorm.results.analysis.cause.direct_violations import CRASH, NODE_FAILED, SIMULATION
from raftstorm.results.analysis.failure_signature import Failure, failure_title, kind_title
from raftstorm.results.analysis.sent_requests import with_forms_text
from raftstorm.results.analysis.triggers import FAULT, NO_FAULT, describe

MAX_TEXT: Final = 80
"""A printed pattern has only the first clause of a longer error."""
_WORD: Final = re.compile(r"[^\W_]+")
_CONTAINING: Final = re.compile(r"\s+containing(?:\s+|$)")
_WITH_FORMS: Final = re.compile(r"(?:^|\s)with\s+forms?\s+([\w.+-]+)")
_AFTER: Final = re.compile(r"(.*\S)\s+after\s+(?:an?\s+)?(\S.*)", re.DOTALL)


def split_pattern(pattern: str) -> tuple[str, str | None]:
    """Returns a pattern's name, and the text that the message must contain, if there is one."""
    name, *text = _CONTAINING.split(pattern, maxsplit=1)
    return name, " ".join(text[0].split()) if text else None


def split_name(name: str) -> tuple[str, str | None]:
    """Returns what a pattern's name says about the failure, and the circumstance that it must have (triggers.py)."""
    name = _WITH_FORMS.sub("", name)
    found = _AFTER.fullmatch(name.strip())
    return (found[1], " ".join(found[2].lower().split())) if found else (name, None)


def named_forms(pattern: str, used: Collection[str] = ()) -> list[str]:
    """Returns the forms that a pattern requires. The name of a `used` form is a pattern by itself."""
    name = split_pattern(pattern)[0].strip()
    if found := _WITH_FORMS.search(name):
        return found[1].split("+")
    return [name] if name in used else []


def matching_pattern(
    failure: Failure, message: str, patterns: Iterable[str], after: Collection[str] = (), forms: Collection[str] = ()
) -> str:
    """Returns the first pattern that matches a failure with this message, circumstances and forms, or else ""."""
    used = {*forms, *failure.forms}
    for pattern in patterns:
        name, text = split_pattern(pattern)
        if not used.issuperset(required := named_forms(pattern, used)):
            continue
        name = _WITH_FORMS.sub("", name)
        symptom, circumstance = split_name(name)
        # The whole name is tried first, because that of an invariant or of an anomaly may contain the word "after".
        is_meant = is_named(failure, name) or (circumstance in after and is_named(failure, symptom))
        is_meant |= bool(required) and name.strip() in ("", *required)
        if is_meant and (text is None or _contains(f"{message} {failure.site} {failure.certain_site}", text)):
            return pattern
    return ""


def may_be_expected(failure: Failure, patterns: Iterable[str]) -> bool:
    """Compares only the names, since a failure's circumstances are not known until its run has been checked."""
    names = (split_pattern(pattern)[0] for pattern in patterns)
    return any(is_named(failure, name) or is_named(failure, split_name(name)[0]) for name in names)


def narrowest_pattern(failure: Failure, circumstance: str) -> str:
    """Returns a pattern for a failure under a circumstance, which may be empty."""
    name = f"{failure.workload or failure.checker}: {failure.kind.replace('-', ' ')}"
    parts = [invariant_title(failure.rule) if failure.rule else name]
    if circumstance:
        parts.append(describe(circumstance))
    if failure.forms:
        parts.append(with_forms_text(failure.forms).strip())
    if failure.site:
        parts.append(f"containing {short_error(failure.site, MAX_TEXT)}")
    return " ".join(parts)


def no_fault_warning(pattern: str, circumstances: Collection[str], label: str = "warning") -> str | None:
    """Warns if a pattern that names no circumstance has covered a failure that came after no fault."""
    name, text = split_pattern(pattern)
    if NO_FAULT not in circumstances or split_name(name)[1] == NO_FAULT or named_forms(pattern):
        return None
    narrower = f"{name} {describe(FAULT)}" + (f" containing {text}" if text else "")
    return f"{label}: {pattern!r} also hides a failure without any fault. {narrower!r} would not."


def is_named(failure: Failure, name: str) -> bool:
    """Returns True if the signature contains all the words of `name`, in any order.

    An invariant may also be named by its whole title."""
    # Like the promise no-crashes, the crash invariant covers a failure that a server has only logged.
    rule = failure.rule or (CRASH if failure.kind == NODE_FAILED else "")
    words, title = _words(name), _words(invariant_title(rule))
    if name.strip() in INVARIANTS:  # an id must match exactly, or same-state would match same-log-same-state
        return name.strip() == rule
    signature = _words(" ".join((failure.system, failure.workload, failure.checker, failure.kind, rule)))
    own_title = _words(
        kind_title(failure.kind) if failure.rule else failure_title(replace(failure, trigger="", lost=False))
    )
    if own_title <= words:
        signature |= own_title
    if title and title <= words:
        signature |= title | {"violated"}
    return bool(words) and words <= signature


def _contains(message: str, text: str) -> bool:
    """Searches for whole words, so that log.rs:7 is not found in log.rs:71."""
    before, after = (r"\b" if _WORD.match(edge) else "" for edge in (text[:1], text[-1:]))
    return bool(text) and re.search(before + re.escape(text) + after, " ".join(message.split())) is not None


def simulation_pattern_error(pattern: str, workloads: Collection[str]) -> str | None:
    """Explains why a pattern cannot match in the simulator, or would hide unrelated bugs there.

    Kinds of anomaly are not checked, because any checker can define its own."""
    name, text = split_pattern(pattern)
    rule = _named_invariant(name)
    if rule is None and split_name(name)[1] is not None:
        return f"{pattern!r} has a circumstance, which only failures on real nodes have."
    if text == "":
        return f"{pattern!r} lacks the text after 'containing'."
    if rule == CRASH and text is None:
        return f"{pattern!r} would hide every crash: add 'containing' and a part of the message, such as FILE:LINE."
    names_workload_and_more = any(_words(workload) < _words(name) for workload in workloads)
    if rule is not None or names_workload_and_more:
        return None
    return misspelling(pattern) or (
        f"There is no invariant named {name!r}: `raftstorm docs invariants` lists them. Name any other anomaly with "
        "its workload, as in 'register: stale read'."
    )


def misspelling(pattern: str) -> str | None:
    """Returns a suggestion if the pattern's name is close to an invariant's id or title, but is neither."""
    name, _ = split_pattern(pattern)
    if _named_invariant(name) is not None:
        return None
    names = {each.lower(): each for rule in INVARIANTS for each in (rule, invariant_title(rule))}
    nearest = get_close_matches(name.lower().strip(), names, n=1, cutoff=0.75)
    return f"There is no invariant named {name!r}: did you mean {names[nearest[0]]!r}?" if nearest else None


def _named_invariant(name: str) -> str | None:
    words = _words(name) - {"raft", SIMULATION, "violated"}
    return next((rule for rule in INVARIANTS if words in (_words(rule), _words(invariant_title(rule)))), None)


def _words(text: str) -> set[str]:
    return set(_WORD.findall(text.lower()))
