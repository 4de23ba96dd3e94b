"""Reads what faults did to a node's files, and finds the damage that a server's errors are about.

A power failure tears many files, and a correct server survives nearly all of that. So a file is blamed only if the
errors have its name, its directory or a word of either.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.untrusted_values import listing, mapping, mappings, plain, whole

DIRECTORY_CAVEAT: Final = "POSIX lets a name be lost until its directory is synced, but ext4 would have kept this one"
NAMED: Final = 2.0
"""The score of a whole name. Words of a name score at most 1 together."""
_VOLUME_NUMBER: Final = re.compile(r"(?<!\S)\d+-(?=[a-z_.][^\s/]*(?:/|$))", re.I)
_CAMEL_CASE: Final = re.compile(r"(?<=[a-z])(?=[A-Z])")
"""Splitting words here lets an error about "the current epoch" name the file currentEpoch."""
_WORD: Final = re.compile(r"[a-z]{2,}")


class Damage(NamedTuple):
    fault: Fault
    path: str
    text: str
    caveat: str = ""
    """Says why a real disk might not have done this."""
    weight: float = 1.0

    def score(self, errors: str) -> float:
        """Returns how clearly error messages refer to this file, or 0 if they do not."""
        *directories, name = _CAMEL_CASE.sub(" ", self.path).lower().split("/")
        errors, score = _CAMEL_CASE.sub(" ", errors).lower(), 0.0
        for part in (*directories[1:][-1:], name):  # the top directory holds every file
            if not part.isalpha() and re.search(rf"(?<![\w.-]){re.escape(part)}(?![\w-])", errors):
                score += NAMED
            elif words := _WORD.findall(part):
                score += sum(re.search(rf"\b{word}", errors) is not None for word in words) / len(words) / 2
        return self.weight * score


def damage_of(fault: Fault, node: str) -> Iterator[Damage]:
    """Yields each change to the node's files that the evidence of a fault records."""
    for event in fault.events:
        report = mapping(mapping(event.evidence).get(node))
        caveat = plain(report.get("caveat") or "", 400).rstrip(".")
        for file in mappings(report.get("files")):
            if file.get("lost_bytes"):
                yield Damage(fault, display_path(file.get("path")), _describe_loss(file), caveat)
        changes = [*map(str, listing(report.get("names")))]
        for change in changes:
            path = change.rpartition(" ")[2]
            if {f"creating {path}", f"removing {path}"} <= {*changes}:  # the server had no more use for it
                continue
            text = display_path(change)
            own_caveat = DIRECTORY_CAVEAT if change in listing(report.get("names_kept_by_ext4")) else caveat
            weight = 0.25 if text.startswith("removing") else 0.9  # a file that returns is mostly harmless
            yield Damage(fault, text.rpartition(" ")[2], f"{text} was undone", own_caveat, weight)
        if "file" in report:
            path = display_path(report["file"])
            yield Damage(fault, path, f"{path} was damaged")


def lost_name_caveats(damages: Iterable[Damage]) -> list[str]:
    """Returns a caveat for each file that lost a name which ext4 would have kept."""
    undone = [each for each in damages if each.caveat == DIRECTORY_CAVEAT and not each.text.startswith("removing")]
    return [f"In the power failure, {each.text}. {each.caveat}" for each in undone]


def _describe_loss(file: Mapping[str, Any]) -> str:
    lost, kept = whole(file.get("lost_bytes")) or 0, whole(file.get("kept_bytes")) or 0
    amount = f"kept {kept:,} of its {kept + lost:,}" if kept else f"lost its {lost:,}"
    return f"{display_path(file.get('path'))} {amount} unsynced bytes"


def display_path(text: Any) -> str:
    """Removes the number that the faulty disk gives each volume from the paths in a text."""
    return _VOLUME_NUMBER.sub("", plain(text, 400))
