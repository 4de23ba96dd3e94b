"""Reads what faults did to a node's files, and whether an error refers to one of them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.faults.crash_points import (
    CREATING,
    REMOVING,
    RENAMING,
    Unsynced,
    lost_names,
    lost_only_under_posix,
)
from raftstorm.checkers.formatting.plural import plural
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import CAVEAT, LIMITATION, Claim
from raftstorm.results.storage.untrusted_values import mapping, mappings, plain, whole

DISK_ERRORS: Final = {
    "eio": "got the error EIO",
    "enospc": "got the error ENOSPC",
    "full": "had a full disk {until}",
    "write-fails": "got EIO from its writes {until}",
    "sync-fails": "got EIO from its syncs {until}",
}
"""The shapes of disk fault that keep a server from storing something."""
MAX_FILES: Final = 3
DIRECTORY_CAVEAT: Final = (
    "POSIX lets a name be lost until its directory is synced, but ext4 and XFS would have kept this one"
)
_VOLUME_NUMBER: Final = re.compile(r"^\d+-(?=[a-z_.][^\s/]*(?:/|$))", re.I)

_CAMEL_CASE: Final = re.compile(r"(?<=[a-z])(?=[A-Z])")
"""Splitting words here lets an error about "the current epoch" name the file currentEpoch."""
_WORD: Final = re.compile(r"[a-z]{2,}")
_ABBREVIATIONS: Final = {
    "config": "conf",
    "configuration": "conf",
    "snapshot": "snap",
    "metadata": "meta",
    "database": "db",
}


class Damage(NamedTuple):
    """One change that a fault made to a node's files."""

    fault: Fault
    path: str
    text: str
    limitation: str = ""
    """Why a real disk might not have lost this, or empty."""
    undone: str = ""
    """CREATING, RENAMING or REMOVING if the fault undid such a change. It is empty if the content was damaged."""
    only_under_posix: bool = False
    """True if POSIX allows this loss, but ext4 would not have had it."""


def damage_of(fault: Fault, node: str) -> Iterator[Damage]:
    """Yields each change to the node's files that the evidence of a fault records."""
    for event in fault.events:
        report = mapping(mapping(event.evidence).get(node))
        limitation = plain(report.get("caveat") or "", 400).rstrip(".")
        posix_only = lost_only_under_posix(report)
        changes = dict.fromkeys([*lost_names(report), *posix_only])  # either list may have been shortened
        created, removed = ({each.path for each in changes if each.kind == kind} for kind in (CREATING, REMOVING))
        for file in mappings(report.get("files")):
            is_gone = any(f"{file.get('path')}/".startswith(f"{path}/") for path in created - removed)
            if file.get("lost_bytes") and not is_gone:
                yield Damage(fault, display_path(file.get("path")), _describe_loss(file), limitation)
        for change in changes:
            if change.path not in created & removed:  # which was a temporary file
                shown = Unsynced(change.kind, display_path(change.path), display_path(change.source))
                yield Damage(fault, shown.path, f"{shown} was undone", limitation, change.kind, change in posix_only)
        if "file" in report:
            path = display_path(report["file"])
            yield Damage(fault, path, f"{path} was damaged")


def lost_files(fault: Fault, node: str) -> str:
    """Returns a clause that names the files which lost the most unsynced data, and an undone rename, or else ""."""
    files = [file for file in mappings(fault.evidence_on(node).get("files")) if whole(file.get("lost_bytes"))]
    files.sort(key=lambda file: -file["lost_bytes"])
    paths = (display_path(file.get("path")) for file in files)
    names = [path for path in paths if not path.startswith("inode ")][:MAX_FILES]  # others have no name on the disk
    if more := len(files) - len(names):
        names.append(plural(more, "other file" if names else "unnamed file"))
    clauses = [f"unsynced data was lost in {join_and(names)}"] if names else []
    clauses += [each.text for each in damage_of(fault, node) if each.undone == RENAMING][:1]
    return "".join(f", and {clause}" for clause in clauses)


def caveats_of(damages: Sequence[Damage]) -> list[Claim]:
    """Returns the main reason why a real disk might not have done this damage, if there is one."""
    # A removed file that returns is mostly harmless, and a file that is gone matters more than an undone rename.
    lost = [each for each in damages if each.only_under_posix and each.undone != REMOVING]
    if lost:
        first = next((each for each in lost if each.undone == CREATING), lost[0])
        return [Claim(text=f"In the power failure, {first.text}. {DIRECTORY_CAVEAT}", fact=CAVEAT)]
    limitation = next((each.limitation for each in damages if each.limitation), "")
    return [Claim(text=limitation, fact=LIMITATION)] if limitation else []


def _describe_loss(file: Mapping[str, Any]) -> str:
    lost, kept = whole(file.get("lost_bytes")) or 0, whole(file.get("kept_bytes")) or 0
    left_zeros = file.get("left_zeros") is True
    if not kept:
        amount = f"lost its {lost:,}"
    elif left_zeros:
        amount = f"lost {lost:,} of its {kept + lost:,}"
    else:
        amount = f"kept {kept:,} of its {kept + lost:,}"
    zeros = ", which left zeros in the file" if left_zeros else ""
    return f"{display_path(file.get('path'))} {amount} unsynced bytes{zeros}"


def display_path(path: Any) -> str:
    """Removes the number that the faulty disk gives each volume."""
    return _VOLUME_NUMBER.sub("", plain(path, 400))


def names_file(error: str, path: str) -> bool:
    """Returns True if an error has a file's name or directory. A name of only letters, such as "log", is ignored."""
    text = _CAMEL_CASE.sub(" ", error).lower()
    names = (part for part in _distinctive_parts(path) if not part.isalpha())
    return any(re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w-])", text) for name in names)


def shared_words(path: str, error: str) -> set[str]:
    """Returns the words that an error has in common with a file's name and directory."""
    return _words(" ".join(_distinctive_parts(path))) & _words(error)


def _distinctive_parts(path: str) -> list[str]:
    """Returns a file's name and its directory, unless that is the top one, which holds every file."""
    *directories, name = _CAMEL_CASE.sub(" ", path).lower().split("/")
    return [directories[-1], name] if len(directories) > 1 else [name]


def _words(text: str) -> set[str]:
    singular = (word.removesuffix("s") for word in _WORD.findall(_CAMEL_CASE.sub(" ", text).lower()))
    return {_ABBREVIATIONS.get(word, word) for word in singular}
