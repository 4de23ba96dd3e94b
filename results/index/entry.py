"""Extracts a run's index entry and search text from its directory."""

from __future__ import annotations

import mmap
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple, TypeVar

import msgspec

from raftstorm.checkers.errors import describe_validation_error
from raftstorm.checkers.events import NOTE, Event
from raftstorm.checkers.raft.catalog import invariant_title
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure
from raftstorm.results.analysis.likeness import (
    has_symptom,
)
from raftstorm.results.analysis.same_failure import causes_by_failure, failure_groups, texts_by_failure
from raftstorm.results.model.fault_intervals import note_text
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.nightly.versions import version_label
from raftstorm.results.storage.comments import read_comments
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.recorded_cluster import system_name
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.sanitize import printable
from raftstorm.results.storage.store import RunFolder, created_ns
from raftstorm.results.storage.stored_verdict import StoredVerdict, decode_verdict
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.contained import contained
from raftstorm.results.views.fields import Field
from raftstorm.results.views.summary import summary_fields

FILE = TypeVar("FILE", bound=msgspec.Struct)
UNREADABLE: Final = "unreadable"
MAX_TEXTS: Final = 50
"""The number of anomaly descriptions indexed for each failure in a run."""
_ROUTINE: Final = {
    "Writes",
    "Reads",
    "Tested",
    "Held",
    "Held in part",
    "Checkers",
    "Operations",
    "Availability",
    "Failover",
    "Recovery",
}
_NOTE: Final = f'"f":"{NOTE}"'.encode()


class IndexedCause(msgspec.Struct, frozen=True, gc=False):
    """The violated invariant, if known, and a one-sentence explanation."""

    rule: str = ""
    text: str = ""


class Entry(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """One run in the index.

    Entries have no reference cycles, so garbage collection is disabled, which halves the time to list them.
    """

    name: str
    """The directory name, RESULT/SUBDIRECTORY/NAME for a run that a night has kept, or /SEARCH/NAME."""
    created: str
    """The start time, as ISO 8601 in UTC."""
    verdict: Verdict | None = None
    why_none: str | None = None
    """The reason for a missing verdict."""
    doubt: str | None = None
    """The first reason for an unknown verdict."""
    system: str = ""
    """The `--system` option, by which runs are filtered. `system_name` is the name to display."""
    system_name: str = ""
    workloads: tuple[str, ...] = ()
    backend: str = ""
    """Such as sim or docker."""
    bug: str | None = None
    seed: int | None = None
    commit: str | None = None
    """The tested commit, or else the version or digest."""
    operations: int | None = None
    scenarios: int = 0
    """How many different scenarios its verdict lists."""
    interrupted: Any = None
    failures: tuple[ObservedFailure, ...] = ()
    comments: int = 0
    cause: IndexedCause | None = None

    @property
    def is_readable(self) -> bool:
        return self.why_none is None or not self.why_none.startswith(UNREADABLE)


class IndexedRun(NamedTuple):
    """An entry together with its search text."""

    entry: Entry
    anomaly_text: dict[Failure, str]
    run_text: str
    """The run's name, notes and comments, and what its summary says about this run in particular."""
    routine_text: str
    """The lines that every summary has. They match only as a phrase, or "stale read" would find each valid run."""


class _OptionFields(msgspec.Struct):
    workload: list[str] = []
    system: str = "raft"
    cluster: str = ""
    bug: str | None = None


class _RunFields(msgspec.Struct):
    """The indexed fields of run.json."""

    created: str | None = None
    seed: int | None = None
    options: _OptionFields = msgspec.field(default_factory=_OptionFields)
    tested: Revision = Revision()


class _CountFields(msgspec.Struct):
    total: int


class _VerdictFields(msgspec.Struct):
    """The indexed fields of verdict.json."""

    verdict: Verdict
    operations: _CountFields
    interrupted: Any = None


def read_entry(folder: RunFolder) -> IndexedRun:
    """Reads a run directory. An unreadable run yields an entry with the reason instead of raising."""
    entry, anomaly_text, fields = _read_files(folder)
    comments = [comment for run in (folder, *folder.parts()) for comment in read_comments(run.path)]
    cause = entry.cause or IndexedCause()
    words = [
        entry.name,
        entry.bug or "",
        cause.rule,
        invariant_title(cause.rule),
        cause.text,
        f"seed {entry.seed} {entry.system_name} {entry.backend}",
        *(
            field.minimum if field.label in _ROUTINE else f"{field.label} {field.text}"
            for field in fields
            if field.text
        ),
        *_notes(folder),
        *(f"{each.by} {each.text}" for each in comments),
    ]
    run_text = "\n".join(printable(" ".join(word.split())) for word in words if word)
    routine = [f"{field.label} {field.text}" for field in fields if field.label in _ROUTINE and field.text]
    entry = msgspec.structs.replace(entry, comments=len(comments))
    return IndexedRun(entry, anomaly_text, run_text, whole_words(" ".join([*routine, *entry.workloads])))


def whole_words(text: str) -> str:
    """Drops case and punctuation, and puts a space on each side of every word."""
    return " " + " ".join(re.findall(r"[\w-]+", text.lower()) or [text]) + " "


def _notes(folder: RunFolder) -> Iterator[str]:
    """Finds the notes without decoding the history, which may be long, or empty."""
    with (
        suppress(OSError, ValueError, msgspec.MsgspecError),
        folder.history_path.open("rb") as file,
        mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as history,
    ):
        while (found := history.find(_NOTE)) >= 0:
            history.seek(history.rfind(b"\n", 0, found) + 1)
            yield note_text(msgspec.json.decode(history.readline(), type=Event))


_Contents = tuple[Entry, dict[Failure, str], list[Field]]
"""The `entry` and the `anomaly_text` of an `IndexedRun`, and the summary."""


def _read_files(folder: RunFolder) -> _Contents:
    created = f"{datetime.fromtimestamp(created_ns(folder.path) / 1e9, UTC):%Y-%m-%dT%H:%M:%SZ}"
    try:
        run, verdict = folder.info(), folder.verdict()
        metadata = _convert("run.json", run.content, _RunFields)
        result = None if verdict is None else _convert("verdict.json", verdict, _VerdictFields)
        why_none = _missing_verdict_reason(folder) if verdict is None else None
    except StoreError as error:
        return Entry(name=folder.name, created=created, why_none=f"{UNREADABLE}: {error}"), {}, []
    entry = Entry(
        name=folder.name,
        created=metadata.created or created,
        system=metadata.options.system,
        system_name=system_name(run) or metadata.options.system,
        workloads=tuple(metadata.options.workload),
        backend=metadata.options.cluster,
        bug=metadata.options.bug,
        seed=metadata.seed,
        commit=metadata.tested.commit or version_label(metadata.tested),
    )
    if verdict is None or result is None:
        return msgspec.structs.replace(entry, why_none=why_none), {}, []
    entry, errors = msgspec.structs.replace(entry, verdict=result.verdict), list[str]()
    with contained("the result of this run", errors.append):
        return _with_result(entry, result, run, decode_verdict(verdict))
    return msgspec.structs.replace(entry, doubt=errors[0]), {}, []


def _with_result(entry: Entry, result: _VerdictFields, run: RunInfo, stored: StoredVerdict) -> _Contents:
    texts_by = texts_by_failure(run, stored)
    fields = summary_fields(stored, run)
    checked = msgspec.structs.replace(
        entry,
        doubt=next((field.text for field in fields if field.label == "Inconclusive"), None),
        operations=result.operations.total,
        scenarios=len({play.name for play in stored.scenarios}),
        interrupted=result.interrupted,
        cause=next((IndexedCause(plain(cause.rule, 80), plain(cause.text, 1200)) for cause in stored.causes), None),
        failures=_symptoms(texts_by, causes_by_failure(run, stored), failure_groups(run, stored)),
    )
    words = {found: "\n".join([_names(found), *texts[:MAX_TEXTS]]) for found, texts in texts_by.items()}
    return checked, words, fields


def _symptoms(
    texts: Mapping[Failure, Sequence[str]], causes: Mapping[Failure, str], groups: Sequence[FailureGroup]
) -> tuple[ObservedFailure, ...]:
    """Lists each symptom once, with the number of the first bug that shows it. A bug's clearest symptom comes first."""
    numbers: dict[Failure, int] = {}
    for number, group in enumerate(groups, start=1):
        for symptom in group.symptoms:
            numbers.setdefault(symptom, number)
    for symptom in texts:  # an unexplained symptom is merged into the bug that explains another like it
        including = (number for number, group in enumerate(groups, start=1) if has_symptom(group, symptom))
        numbers.setdefault(symptom, next(including))
    observed = {each.failure: each for group in reversed(groups) for each in group.evidence}
    return tuple(
        msgspec.structs.replace(
            observed.get(symptom) or ObservedFailure(symptom, ""),
            text=texts[symptom][0],
            group=number,
            cause=plain(causes.get(symptom, ""), 1200),
            events=(),
            brief="",
        )
        for symptom, number in numbers.items()
    )


def _names(found: Failure) -> str:
    """Returns both searchable spellings of a failure's name, such as "stale-read" and "stale read"."""
    name = f"{found} {found.rule} {found.checker}"
    return f"{name} {name.replace('-', ' ')}"


def _convert(name: str, content: dict[str, Any], schema: type[FILE]) -> FILE:
    try:
        return msgspec.convert(content, schema)
    except msgspec.ValidationError as error:
        raise StoreError(f"{name} is malformed: {describe_validation_error(error)}") from error


def _missing_verdict_reason(folder: RunFolder) -> str:
    """Returns the reason why a run has no verdict."""
    can_be_checked = folder.history_path.exists() or folder.is_list or folder.is_unfinished_simulation()
    return "not checked (raftstorm check)" if can_be_checked else "never started: nothing was recorded"
