"""What may be said of faults by hand, made into commands for the nemesis.

The words are those of `--nemesis` and of schedules: a kind of fault, then one of its variants, or whom and how to hit
in the names that a schedule has (`nodes=n1,n2 offset_s=-30`). For what hands do most there is a shorter way:

    kill n3                       nodes, or leader, follower-1, ..., without a name before them
    clock n4 -30s                 how far off, with a sign
    partition n1 n2 / n3 n4 n5    groups; one group alone is cut off from the others
    cut n1 n2; cut leader         what two nodes send each other; a node from all others
    delay n1 n2 100ms             each message between them takes so much longer
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from difflib import get_close_matches
from typing import Any, Final, NamedTuple

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.exact import roles
from raftstorm.harness.nemesis.fault import FaultKind

FOR: Final = "--for"
HOLD: Final = "--hold"
USUAL_S: Final = 30.0
"""How long a fault lasts if nobody says."""
MOST_S: Final = 86_400.0
"""Longer than anybody stays: what is endless has a word of its own."""
_DURATION: Final = re.compile(r"([+-]?\d+(?:\.\d+)?)(ms|s|m|h)?")
_UNITS: Final = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0}


class Asked(NamedTuple):
    """A fault that somebody asks for: a variant, or exact details, as of `nemesis.commands.Begin`. `seconds`: how long;
    None: until it is undone."""

    kind: str
    variant: str | None
    exact: Mapping[str, Any] | None
    seconds: float | None


def duration(text: str) -> float:
    """Seconds: "5s", "100ms", "-2m", "1.5". Raises BadInput."""
    match = _DURATION.fullmatch(text)
    if match is None:
        raise BadInput(f"{text!r} is no time: write 5s, 100ms or 2m.")
    return float(match[1]) * _UNITS[match[2] or "s"]


def fault(words: Sequence[str], kinds: Mapping[str, FaultKind], nodes: Sequence[str]) -> Asked:
    """Raises BadInput."""
    rest, seconds = lasting(words)
    name, *details = rest
    if name in SHORT:
        kind, exact = SHORT[name](details, nodes)
        _check_kind(kind, kinds)
        return Asked(kind, None, exact, seconds)
    _check_kind(name, kinds)
    variants = kinds[name].variants
    if len(details) == 1 and details[0] in variants:
        return Asked(name, details[0], None, seconds)
    if not details:
        raise BadInput(f"{name} takes a variant ({_some(variants)}), or whom to hit: {', '.join(nodes)}.")
    return Asked(name, None, _exact(name, details, variants, nodes), seconds)


def check_alone(verb: str, rest: Sequence[str]) -> None:
    """Raises BadInput for words behind a verb that takes none."""
    if rest:
        raise BadInput(f"{verb} takes no {rest[0]!r}.")


def lasting(words: Sequence[str]) -> tuple[list[str], float | None]:
    """The words without those that say how long. Raises BadInput."""
    rest = [word for word in words if word != HOLD]
    seconds = None if HOLD in words else USUAL_S
    if FOR in rest:
        at = rest.index(FOR)
        if seconds is None:
            raise BadInput(f"{FOR} says how long, and {HOLD} until it is undone: give one of them.")
        if at + 1 == len(rest):
            raise BadInput(f"{FOR} takes a time: {FOR} 5s.")
        seconds = duration(rest[at + 1])
        del rest[at : at + 2]
        if not 0 < seconds <= MOST_S:
            raise BadInput(f"{FOR} takes more than no time, and up to {MOST_S:g} s; {HOLD} is until it is undone.")
    if (option := next((word for word in rest if word.startswith("--")), None)) is not None:
        raise unknown(option, [FOR, HOLD])
    if not rest:
        raise BadInput("What is to happen? For example: kill leader --for 5s.")
    return rest, seconds


def _check_kind(kind: str, kinds: Mapping[str, FaultKind]) -> None:
    if kind not in kinds:
        raise BadInput(f"Nothing here can do {kind} faults: there are {', '.join(kinds)}.")


def _some(names: Sequence[str] | Mapping[str, Any], most: int = 8) -> str:
    listed = list(names)
    return ", ".join(listed[:most]) + (f", and {len(listed) - most} more" if len(listed) > most else "")


# Exact details.


def _exact(kind: str, words: Sequence[str], variants: Mapping[str, Any], nodes: Sequence[str]) -> dict[str, Any]:
    if kind == "partition" and not any("=" in word for word in words):
        return {"groups": _groups(words, nodes)}
    details: dict[str, Any] = {}
    for word in words:
        name, equals, value = word.partition("=")
        if equals:
            details[name] = _value(name, value)
        elif word in nodes or word in roles(nodes):
            details.setdefault("nodes", []).append(word)
        elif kind == "clock" and _DURATION.fullmatch(word):
            details["offset_s"] = duration(word)
        elif any(variant.startswith(f"{word}-") for variant in variants):
            details["shape"] = word
        else:
            raise unknown(word, [*variants, *nodes, *roles(nodes)])
    return details


def unknown(word: str, known: Sequence[str]) -> BadInput:
    """What is said of a word that means nothing."""
    nearest = get_close_matches(word, known, n=1, cutoff=0.5)
    hint = f"did you mean {nearest[0]!r}?" if nearest else f"there are: {_some(known, 12)}."
    return BadInput(f"{word!r} means nothing here: {hint}")


def _value(name: str, text: str) -> Any:
    """As a schedule has it: "n1,n2" is a list where one is wanted, "n1>n2,n2>n1" are links, "n1,n2/n3" groups."""
    if name == "links":
        return [link.split(">") for link in text.split(",")]
    if name == "groups":
        return [group.split(",") for group in text.split("/")]
    if name == "nodes":
        return text.split(",")
    if text in ("true", "false"):
        return text == "true"
    if name.endswith("_s") and _DURATION.fullmatch(text):
        return duration(text)
    try:
        return int(text)
    except ValueError:
        pass
    try:
        return float(text)
    except ValueError:
        return text


def _groups(words: Sequence[str], nodes: Sequence[str]) -> list[list[str]]:
    groups: list[list[str]] = [[]]
    for word in words:
        if word == "/":
            groups.append([])
        else:
            groups[-1].append(_node(word, nodes))
    if not all(groups):
        raise BadInput("A group of the partition is empty: write partition n1 n2 / n3 n4 n5.")
    return groups


def _node(word: str, nodes: Sequence[str]) -> str:
    if word not in nodes and word not in roles(nodes):
        raise unknown(word, [*nodes, *roles(nodes)])
    return word


# Short ways.


def _cut(words: Sequence[str], nodes: Sequence[str]) -> tuple[str, dict[str, Any]]:
    named = [_node(word, nodes) for word in words]
    if len(named) == 1:
        return "partition", {"groups": [named]}
    return "partition", {"links": _both_ways("cut", named)}


def _delay(words: Sequence[str], nodes: Sequence[str]) -> tuple[str, dict[str, Any]]:
    if len(words) not in (2, 3):
        raise BadInput("delay takes one node or two, and a time: delay n1 n2 100ms.")
    *named, time = words
    pair = [_node(word, nodes) for word in named]
    links = _both_ways("delay", pair) if len(pair) == 2 else _with_everybody(pair[0], nodes)
    return "packets", {"links": links, "delay_s": duration(time)}


def _with_everybody(node: str, nodes: Sequence[str]) -> list[list[str]]:
    """The links of a node, or of who has a role."""
    others = [other for other in (nodes if node in nodes else roles(nodes)) if other != node]
    return [link for other in others for link in _both_ways("delay", [node, other])]


def _both_ways(verb: str, pair: Sequence[str]) -> list[list[str]]:
    if len(pair) != 2 or pair[0] == pair[1]:
        raise BadInput(f"{verb} takes two nodes: {verb} n1 n2.")
    return [[pair[0], pair[1]], [pair[1], pair[0]]]


SHORT: Final[Mapping[str, Callable[[Sequence[str], Sequence[str]], tuple[str, dict[str, Any]]]]] = {
    "cut": _cut,
    "delay": _delay,
}
"""Verbs that are no kind of fault themselves."""
