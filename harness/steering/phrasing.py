"""Rewrites synonyms, and the notation of our own responses, to the commands that `help` lists.

A standard command stays as it is, and the names of nodes, fault kinds and variants take precedence over synonyms.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from typing import Any, Final

from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.formatting.operation_text import fault_label
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import is_target, roles, target_names
from raftstorm.harness.plugins.fault import ClusterView, FaultKind, all_variants
from raftstorm.harness.steering.help_text import SIMULATOR_VERBS
from raftstorm.harness.steering.parser import (
    DURATION,
    FOR,
    HOLD,
    SHORTCUTS,
    sidecars_of,
    with_leader_aliases,
)

RANDOM: Final = "random-faults"
_SYNONYMS: Final = {
    "kill": "killed crash fail down sigkill",
    "stop": "stopped shutdown disable",
    "pause": "paused freeze sleep suspend hang stall sigstop",
    "partition": "partitioned split netsplit separate",
    "isolate": "disconnect",
    "clock": "clocks skew drift shift offset time jump",
    "delay": "slow latency lag",
    "packets": "loss",
    "restart": "restarted reboot bounce",
    "start": "revive up bring unkill enable",
    "resume": "resumed unpause unfreeze thaw wake sigcont",
    "reconnect": "reconnected rejoin",
    "heal": "healed clear end cancel lift remove revert restore recover repair fix",
    "load": "rate throughput qps rps",
    RANDOM: "random chaos nemesis auto",
}
_VERBS: Final = {word: verb for verb, words in _SYNONYMS.items() for word in (verb, *words.split())}
_RELATED: Final = {
    "wait": ("run",),
    "failover": ("switchover", "kill leader"),
    "bgsave": ("snapshot",),
    "bgrewriteaof": ("rewrite-log",),
}
"""Words of other tools, with the commands that come closest. They differ too much to be executed unasked."""
_UNDOES: Final = {"start": Effect.STOPS_PROCESS, "resume": Effect.PAUSES_PROCESS, "reconnect": Effect.CUTS_LINKS}
_FILLER: Final = re.compile("the|of|by|to|and|is|are|set|inject|nodes?|faults?|rest|others|ahead|forward|ops/s|ops")
_NOTATION: Final = {
    r"( [-+]?[\d.]+) ?(?:(s)(?:ec(?:ond)?s?)?|(m)(?:in(?:ute)?s?)?|(ms))\b": r"\1\2\3\4",
    r"\b\d+ links of ": "",
    r"^(\S+) and (\S+) partitioned": r"cut \1 \2",
    r"^stop (?:all )?faults$": "heal",
    r"^faults (?=on$|off$)": f"{RANDOM} ",
    r" every ": " period_s=",
    r"[]})] *[\[{(]": " / ",
    r"(?<=\d) ?(?:ops)?/s(?:ec)?\b|:(?= |$)|[][{}()]": "",
    r"\b(\d[\d.]*[a-z]*) (?:behind|back)\b": r"-\1",
    r"\b(?:behind|back) (?:by )?(?=\d)": "-",
    r" (?:--)?for[ =]": f" {FOR} ",
    r" (?:until undone|forever|hold)$": f" {HOLD}",
    r"\|| (?:from|vs) ": " / ",
}


@dataclass(frozen=True)
class Phrasing:
    kinds: Mapping[str, FaultKind]
    view: ClusterView
    faults: Sequence[Mapping[str, Any]]
    """The active faults, as the status has them."""

    def standard(self, typed: Sequence[str]) -> list[str]:
        """Raises BadInput if the command would end a fault that is not active."""
        is_literal = typed[0] in (*SIMULATOR_VERBS, "ask", "look", "note", "scenario")
        if is_literal or any("=" in word and word[0] != "-" for word in typed):
            return list(typed)
        variants = all_variants(self.kinds[typed[0]]) if typed[0] in self.kinds else {}
        if variants.keys() & typed[1:2] and not any(map(self._is_place, typed[2:])):  # such as `reset node`
            words = [*typed[:2], *self._words([typed[0], *typed[2:]])[1:]]
        else:
            words = self._words(typed)
        verb = next((word for word in words if not self._is_place(word) and word != "all"), "")
        if verb not in (*self.kinds, *SHORTCUTS, *_VERBS, "undo", "again", "wait"):
            return ["partition", *words] if "/" in words and not verb else list(typed)
        words.remove(verb)
        rewritten = self._command(self._verb(verb), words) if verb != "loss" else self._fault("packets", [verb, *words])
        return list(typed) if rewritten == ["stop"] else rewritten  # only the very word ends the run

    def _words(self, typed: Sequence[str]) -> list[str]:
        lists = [word for word in typed if "," in word.strip(",")]
        separator = " / " if lists and self._verb(typed[0]) == "partition" else " "  # partition n1,n2 n3
        line = " ".join(
            word if is_target(word, self.view) else self._spaced(word, separator * (word in lists)) for word in typed
        )
        for pattern, replacement in _NOTATION.items():
            line = re.sub(pattern, replacement, line)
        words = line.split()
        return [word for word in words if self._is_place(word) or word in self.kinds or not _FILLER.fullmatch(word)]

    def _spaced(self, word: str, separator: str) -> str:
        word = word.lower() if word.lower() in (*_VERBS, *self.view.nodes) and word not in self.kinds else word
        return separator + re.sub(r"/(?!s(ec)?$)", " / ", word).replace(",", " ") + separator

    def _verb(self, word: str) -> str:
        return word if word in self.kinds or self._is_place(word) else _VERBS.get(word, word)

    def _is_place(self, word: str) -> bool:
        is_node = is_target(with_leader_aliases(word, self.view), self.view) or word in sidecars_of(self.view)
        return is_node or word == "/" or "->" in word

    def _command(self, verb: str, rest: list[str]) -> list[str]:
        topics = [*map(self._verb, rest)]
        if verb in ("start", "stop") and topics == [RANDOM]:
            return [RANDOM, "on" if verb == "start" else "off"]
        if verb in ("stop", "pause") and topics == ["load"]:
            return ["load", "0"]
        if verb == RANDOM:
            return [RANDOM, *({"start": "on", "stop": "off"}.get(each, each) for each in topics or ["on"])]
        if verb in ("stop", "restart"):
            return self._stop_or_restart(verb, rest)
        if verb in self.kinds or verb in SHORTCUTS or verb == "again":
            return self._fault(verb, rest)
        if verb == "load":
            return [verb, *({"unlimited": "max", "paused": "0", "off": "0"}.get(word, word) for word in rest)]
        return self._ending(verb, rest) if verb in ("heal", "undo", *_UNDOES) else [verb, *rest]

    def _stop_or_restart(self, verb: str, rest: list[str]) -> list[str]:
        if self._matching(rest, Effect.STOPS_PROCESS) and verb == "restart":
            return self._ending("start", rest)
        if rest and self._is_place(rest[0]):
            words = self._fault("terminate" if verb == "stop" and "terminate" in self.kinds else "kill", rest)
            if verb == "stop":
                return words
            if not {"storm", "rolling"} & set(rest) and Effect.RESTARTS_PROCESS in getattr(
                self.kinds.get(verb), "effects", ()
            ):
                return words if {FOR, HOLD} & {*words} else [*words, FOR, "1s"]
        elif verb == "stop" and "all" not in rest and self._matching(rest):
            return self._ending("undo", rest)
        return [verb, *rest]

    def _ending(self, verb: str, rest: list[str]) -> list[str]:
        rest = [word for word in rest if word not in ("back", "up", "on")]
        if verb in ("heal", "undo") and rest in ([], ["all"], ["everything"], ["*"]):
            return ["heal"] if rest else [verb]
        if ids := self._matching(rest or ["all"], _UNDOES.get(verb)):
            return ["undo", *ids]
        choices = "; ".join(f'`undo {fault["fault"]}` ends "{fault["text"]}"' for fault in self.faults)
        raise BadInput(
            f"No active fault matches `{' '.join([verb, *rest])}`: {choices}." if choices else "No fault is active."
        )

    def _matching(self, words: Sequence[str], effect: Effect | None = None) -> list[str]:
        """Returns the faults that the words name by id, node or kind. If any word fits no fault, returns none."""
        kinds = {self._verb(word) for word in words} & self.kinds.keys()
        faults = [
            each for each in self.faults if effect in (None, *each["effects"]) and each["kind"] in (kinds or self.kinds)
        ]
        names = [word for word in words if self._verb(word) not in kinds] or ["all" for _ in kinds]
        named = [[each["fault"] for each in faults if name in _names_of(each)] for name in names]
        return list(dict.fromkeys(fault for ids in named for fault in ids)) if all(named) else []

    def _fault(self, verb: str, rest: list[str]) -> list[str]:
        redundant = {"kill": ("-9",), "delay": ("down",), "cut": ("off",)}.get(verb, ())
        variants = all_variants(self.kinds[verb]) if verb in self.kinds else {}
        rest = [
            word
            for word in rest
            if word in variants or (word not in redundant and (self._verb(word) != verb or verb == "packets"))
        ]
        line = re.sub(r"^/ |(?:^| )/(?= /| --| \d|$)", "", " ".join(rest))  # a side of a partition may be left out
        if verb == "packets":
            line = re.sub(r"\b(delay|jitter) (?=\d)", r"\1_s=", line)
            line = re.sub(
                r"\b(loss|duplicate|corrupt) (.*?)(\d+(?:\.\d+)?)%", lambda m: f"{m[2]}{m[1]}={float(m[3]) / 100}", line
            )
        rest = [each for word in line.split() for each in ([word] if word in variants else self._expanded(word))]
        times = [at for at, word in enumerate(rest) if DURATION.fullmatch(word) and not self._is_place(word)]
        has_size = verb == "delay" or getattr(self.kinds.get(verb), "positional", None) == "offset_s"
        if FOR not in rest and len(times) == 1 + has_size:
            rest.insert(times[-1], FOR)
        return _with_links("partition" if verb in ("isolate", "cut") and "/" in rest else verb, rest)

    def _expanded(self, word: str) -> Sequence[str]:
        plurals = {"all": self.view.nodes, "followers": roles(self.view.replicas)[1:]}
        return [word] if self._is_place(word) else plurals.get(word, [word])

    def alternatives(self, typed: Sequence[str], verbs: Collection[str]) -> Iterator[list[str]]:
        """Yields commands that may have been meant, the nearest first. They need not be valid."""
        known = [*verbs, *_VERBS]
        rest = [word for word in typed[1:] if word != FOR]
        yield from ([*command.split(), *rest] for command in _RELATED.get(typed[0].lower(), ()))
        if typed[0] not in known:
            yield from ([*typed[at:]] for at in range(1, len(typed)) if typed[at] in known)
        for verb in [typed[0]] if typed[0] in known else get_close_matches(typed[0].lower(), known, cutoff=0.65):
            variants = [*all_variants(self.kinds[verb])] if verb in self.kinds else []
            names = [*target_names(self.view), *variants, FOR, HOLD, "all", "followers"]
            rest = [next(iter(get_close_matches(word, names, 1, 0.65)), word) for word in typed[1:]]
            nodes, amounts = [*filter(self._is_place, rest)], [*filter(DURATION.fullmatch, rest)][:1]
            # No target is invented or dropped, since a hint that hits another node is worse than none.
            for words in (typed[1:], rest, nodes + amounts, nodes, [*nodes, "1s"]):
                yield [verb, *words]
        if not any(map(self._is_place, typed)) and self._matching(typed[1:]):
            yield ["undo", *typed[1:]]


def _names_of(fault: Mapping[str, Any]) -> tuple[str, ...]:
    return "all", fault["fault"], fault["fault"].removeprefix("h"), fault_label(fault["fault"]), *fault["targets"]


def _with_links(verb: str, rest: list[str]) -> list[str]:
    links = ",".join(word.replace("->", ">") for word in rest if "->" in word)
    if not links:
        return [verb, *rest]
    rest = [word for word in rest if "->" not in word]
    if verb == "delay" and rest:
        verb, rest[0] = "packets", f"delay_s={rest[0]}"
    return ["partition" if verb == "cut" else verb, f"links={links}", *rest]
