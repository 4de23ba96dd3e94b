"""Parses interactive fault commands.

A command is a fault kind followed by a variant, or by the parameters used in schedules (`nodes=n1,n2 offset_s=-30`).
Common cases have shorter forms, which help_text.py lists.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from difflib import get_close_matches
from typing import Any, Final, NamedTuple

from raftstorm.checkers.formatting.durations import to_seconds
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import is_target, roles, target_names
from raftstorm.harness.nemesis.targets import LEADER
from raftstorm.harness.plugins.fault import ClusterView, FaultKind, all_variants
from raftstorm.harness.plugins.topology import Topology

NO_COMMAND: Final = "No command was given: `help` lists the commands."
FOR: Final = "--for"
HOLD: Final = "--hold"
TOGETHER: Final = ";"
"""Joins fault commands that begin at the same moment."""
_JOINT: Final = re.compile(r"\s;|;(?=\s|$)")
"""Within a word, as in `sql=a;b`, a semicolon joins nothing."""
_PARAMETER: Final = re.compile(r"\w[\w-]*=")
_QUOTED_PARAMETER: Final = re.compile(rf"{_PARAMETER.pattern}.*\s")
DEFAULT_DURATION_S: Final = 30.0
MAX_DURATION_S: Final = 86_400.0
DURATION: Final = re.compile(r"[+-]?\d[\d.]*([dhms][\d.dhms]*)?")
"""Matches the words that are meant as durations."""
_LEADER_ALIAS: Final = re.compile(r"(?<![^=,/>])(primary|master)(?![^,/>@])")
"""Matches "primary" or "master" as a whole name: between separators, or at the start or end of a word."""


class FaultRequest(NamedTuple):
    """A requested fault, given by variant or by exact parameters.

    If `seconds` is None, the fault lasts until it is undone."""

    kind: str
    variant: str | None
    exact: Mapping[str, Any] | None
    seconds: float | None


def joined_commands(words: Sequence[str]) -> list[list[str]]:
    """Splits a line into the commands that `TOGETHER` joins. The text of a note or a request may contain anything."""
    commands: list[list[str]] = [[]]
    for word in words:
        if _QUOTED_PARAMETER.match(word):
            commands[-1].append(word)
            continue
        first, *others = _JOINT.split(f" {word}")
        commands[-1] += first.split()
        commands += [other.split() for other in others]
    commands = [command for command in commands if command]
    return commands if len(commands) > 1 and words[0] not in ("note", "ask") else [list(words)]


def with_spaced_joints(words: Sequence[str]) -> list[str]:
    """Adds the space that a semicolon between two commands lacks, as in `kill n1;pause n2`."""
    return [word if _PARAMETER.match(word) else re.sub(r";(?=\S)", "; ", word) for word in words]


def duration(text: str) -> float:
    """Converts "5s", "100ms", "-2m" or "1.5" to seconds. Raises BadInput."""
    with suppress(ValueError):
        if DURATION.fullmatch(text):
            return to_seconds(text)
    raise BadInput(f"{text!r} is not a duration such as 5s, 100ms or 2m.")


def fault(
    words: Sequence[str],
    kinds: Mapping[str, FaultKind],
    nodes: Sequence[str],
    topology: Topology | None = None,
    *,
    several_leaders: bool = False,
) -> FaultRequest:
    """Parses the words of a fault command. Raises BadInput."""
    view = ClusterView(tuple(nodes), topology=topology, several_leaders=several_leaders)
    rest, seconds = split_duration(words)
    name, details = rest[0], [with_leader_aliases(word, view) for word in rest[1:]]
    if name in SHORTCUTS:
        kind, exact = SHORTCUTS[name](details, view)
        _check_kind(kind, kinds)
        return FaultRequest(kind, None, exact, seconds)
    _check_kind(name, kinds)
    if FOR not in words and HOLD not in words:
        seconds = getattr(kinds[name], "live_duration_s", seconds)
    variants = all_variants(kinds[name])
    if len(details) == 1 and details[0] in variants:
        return FaultRequest(name, details[0], None, seconds)
    if not details:
        raise BadInput(f"{name} takes a variant ({_abbreviate(variants)}) or target nodes: {', '.join(nodes)}.")
    return FaultRequest(name, None, _exact(kinds[name], details, view), seconds)


def with_leader_aliases(word: str, view: ClusterView) -> str:
    """Replaces "primary" and "master" with "leader" where a node is expected, unless something has that name."""
    if "=" in word and not word.startswith(("nodes=", "links=", "groups=")):
        return word
    names = [*target_names(view), *sidecars_of(view)]
    return _LEADER_ALIAS.sub(lambda alias: alias[0] if alias[0] in names else LEADER, word)


def sidecars_of(view: ClusterView) -> list[str]:
    return view.topology.sidecars if view.topology else []


def check_no_arguments(verb: str, rest: Sequence[str]) -> None:
    """Raises BadInput if a command that takes no arguments has any."""
    if rest:
        raise BadInput(f"{verb} does not take the argument {rest[0]!r}.")


def split_duration(words: Sequence[str]) -> tuple[list[str], float | None]:
    """Separates `--for` and `--hold` from the other words. Raises BadInput."""
    rest = [word for word in words if word != HOLD]
    seconds = None if HOLD in words else DEFAULT_DURATION_S
    if FOR in rest:
        at = rest.index(FOR)
        if seconds is None:
            raise BadInput(f"{FOR} and {HOLD} cannot be combined.")
        if at + 1 == len(rest):
            raise BadInput(f"{FOR} takes a duration: {FOR} 5s.")
        seconds = duration(rest[at + 1])
        del rest[at : at + 2]
        if not 0 < seconds <= MAX_DURATION_S:
            raise BadInput(f"{FOR} must be positive and at most {MAX_DURATION_S:g} s; use {HOLD} for no limit.")
    for word in rest:
        if word.startswith("--"):
            raise unknown_word(word, [FOR, HOLD])
    if not rest:
        raise BadInput(NO_COMMAND)
    return rest, seconds


def _check_kind(kind: str, kinds: Mapping[str, FaultKind]) -> None:
    if kind not in kinds:
        raise BadInput(f"This run does not support {kind} faults. Available: {', '.join(kinds)}.")


def _abbreviate(names: Sequence[str] | Mapping[str, Any], limit: int = 8) -> str:
    listed = list(names)
    return ", ".join(listed[:limit]) + (f", and {len(listed) - limit} more" if len(listed) > limit else "")


# Exact parameters.


def takes_groups(kind: FaultKind) -> bool:
    """Returns whether a command may list groups of nodes, separated by "/"."""
    return getattr(kind, "positional", None) == "groups"


def _exact(kind: FaultKind, words: Sequence[str], view: ClusterView) -> dict[str, Any]:
    variants = all_variants(kind)
    if takes_groups(kind) and not any("=" in word for word in words):
        return {"groups": _groups(words, view)}
    details: dict[str, Any] = {}
    for word in words:
        name, equals, value = word.partition("=")
        if equals:
            details[name] = _value(name, value)
        elif is_target(word, view) or word in getattr(kind, "sidecars", ()):
            details.setdefault("nodes", []).append(word)
        elif getattr(kind, "positional", None) == "offset_s" and DURATION.fullmatch(word):
            details["offset_s"] = duration(word)
        elif any(variant.startswith(f"{word}-") for variant in variants):
            details["shape"] = word
        else:
            raise _unknown_target(word, view, variants)
    if getattr(kind, "positional", None) == "links" and "nodes" in details and "links" not in details:
        details["links"] = _links(details.pop("nodes"), view, kind.name)
    return details


def unknown_word(word: str, known: Sequence[str]) -> BadInput:
    """Builds the error for an unknown word, suggesting the closest known one."""
    nearest = get_close_matches(word, known, n=1, cutoff=0.65)
    hint = f"did you mean {nearest[0]!r}?" if nearest else f"expected one of {_abbreviate(known, 12)}."
    return BadInput(f"Unknown argument {word!r}: {hint}")


def _value(name: str, text: str) -> Any:
    """Parses a parameter: "n1,n2" is a node list, "n1>n2,n2>n1" are links, and "n1,n2/n3" are groups."""
    if name == "links":
        return [link.split(">") for link in text.split(",")]
    if name == "groups":
        return [group.split(",") for group in text.split("/")]
    if name == "nodes":
        return text.split(",")
    if text in ("true", "false"):
        return text == "true"
    if name.endswith("_s") and DURATION.fullmatch(text):
        return duration(text)
    for convert in (int, float):
        with suppress(ValueError):
            return convert(text)
    return text


def _groups(words: Sequence[str], view: ClusterView) -> list[list[str]]:
    groups: list[list[str]] = [[]]
    for word in words:
        if word == "/":
            groups.append([])
        else:
            groups[-1].append(_node(word, view))
    if not all(groups):
        raise BadInput("Partition groups cannot be empty. Example: `partition n1 n2 / n3 n4 n5`")
    return groups


def _node(word: str, view: ClusterView) -> str:
    if not is_target(word, view):
        raise _unknown_target(word, view)
    return word


def _unknown_target(word: str, view: ClusterView, variants: Iterable[str] = ()) -> BadInput:
    for node in view.topology or ():
        if word in node.sidecars:
            return BadInput(f"{word} shares the network of {node.name}, so only kill, terminate and pause can name it.")
    return unknown_word(word, [*variants, *target_names(view)])


# Shorthands.


def _cut(words: Sequence[str], view: ClusterView) -> tuple[str, dict[str, Any]]:
    named = [_node(word, view) for word in words]
    if len(named) == 1:
        return "partition", {"groups": [named]}
    return "partition", {"links": _both_ways("cut", named)}


def _isolate(words: Sequence[str], view: ClusterView) -> tuple[str, dict[str, Any]]:
    if not words:
        raise BadInput("`isolate` takes one or more nodes. Example: `isolate leader`")
    return "partition", {"groups": [[_node(word, view) for word in words]]}


def _delay(words: Sequence[str], view: ClusterView) -> tuple[str, dict[str, Any]]:
    if len(words) not in (2, 3):
        raise BadInput("`delay` takes one or two nodes and a duration. Example: `delay n1 n2 100ms`")
    *named, time = sorted(words, key=lambda word: not is_target(word, view))
    return "packets", {"links": _links([_node(word, view) for word in named], view, "delay"), "delay_s": duration(time)}


def _links(nodes: Sequence[str], view: ClusterView, verb: str) -> list[list[str]]:
    return _all_links(nodes[0], view) if len(nodes) == 1 else _both_ways(verb, nodes)


def _all_links(node: str, view: ClusterView) -> list[list[str]]:
    """Returns all links to and from a node or role."""
    return [link for other in _peers(node, view) for link in _both_ways("delay", [node, other])]


def _peers(target: str, view: ClusterView) -> Sequence[str]:
    """Returns the other ends of the links of a node ("n1"), a tier ("etcd") or a Raft role ("leader", "follower-1")."""
    if target in view.nodes:
        return [node for node in view.nodes if node != target]
    raft_roles = roles(view.replicas)
    if target in view.tiers:
        if target not in raft_roles:  # a Raft role takes precedence over a tier of the same name
            return [node for node in view.nodes if node not in view.tiers[target]]
    elif target not in raft_roles or view.several_leaders:
        return view.nodes  # only the run can tell which node is meant, such as the leader of a group
    other_replicas = [role for role in raft_roles if role != target]
    return other_replicas + [node for node in view.nodes if node not in view.replicas]


def _both_ways(verb: str, pair: Sequence[str]) -> list[list[str]]:
    if len(pair) != 2 or pair[0] == pair[1]:
        raise BadInput(f"`{verb}` takes two nodes. Example: `{verb} n1 n2`")
    return [[pair[0], pair[1]], [pair[1], pair[0]]]


SHORTCUTS: Final[Mapping[str, Callable[[Sequence[str], ClusterView], tuple[str, dict[str, Any]]]]] = {
    "cut": _cut,
    "isolate": _isolate,
    "delay": _delay,
}
"""Commands that expand to another fault kind."""
