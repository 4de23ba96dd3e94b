"""Extracts a run's index entry and search text from its directory."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple, TypeVar

import msgspec

from raftstorm.checkers.errors import describe_validation_error
from raftstorm.checkers.raft_invariants import invariant_title
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.failure_signature import (
    Failure,
    FailureGroup,
    ObservedFailure,
    causes_by_failure,
    failure_groups,
    texts_by_failure,
)
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.nightly.versions import version_label
from raftstorm.results.storage.comments import read_comments
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.recorded_cluster import system_name
from raftstorm.results.storage.sanitize import printable
from raftstorm.results.storage.store import RunFolder, created_ns
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.storage.untrusted_values import plain

FILE = TypeVar("FILE", bound=msgspec.Struct)
UNREADABLE: Final = "unreadable"
MAX_TEXTS: Final = 50
"""The number of anomaly descriptions indexed for each failure in a run."""


class IndexedCause(msgspec.Struct, frozen=True, gc=False):
    """The violated invariant, if known, and a one-sentence explanation."""

    rule: str = ""
    text: str = ""


class Entry(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """One run in the index.

    Entries have no reference cycles, so garbage collection is disabled, which halves the time to list them.
    """

    name: str
    """The directory name, or RESULT/SUBDIRECTORY/NAME for a run kept by a nightly result."""
    created: str
    """The start time, as ISO 8601 in UTC."""
    verdict: Verdict | None = None
    why_none: str | None = None
    """The reason for a missing verdict."""
    system: str = ""
    """The `--system` option, by which runs are filtered. `system_name` is the name to display."""
    system_name: str = ""
    workloads: tuple[str, ...] = ()
    place: str = ""
    """The backend, such as sim or docker."""
    bug: str | None = None
    seed: int | None = None
    commit: str | None = None
    """The tested commit, or else the version or digest."""
    operations: int | None = None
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
    causes: dict[Failure, str]
    """The explanation of each failure whose cause is known."""
    run_text: str
    """The run's name, bug, cause and comments."""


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
    entry, anomaly_text, causes = _read_files(folder)
    comments = read_comments(folder.path)
    cause = entry.cause or IndexedCause()
    words = [
        entry.name,
        entry.bug or "",
        cause.rule,
        invariant_title(cause.rule),
        cause.text,
        *(f"{each.by} {each.text}" for each in comments),
    ]
    run_text = "\n".join(printable(" ".join(word.split())) for word in words if word)
    return IndexedRun(msgspec.structs.replace(entry, comments=len(comments)), anomaly_text, causes, run_text)


def _read_files(folder: RunFolder) -> tuple[Entry, dict[Failure, str], dict[Failure, str]]:
    """Returns the `entry`, `anomaly_text` and `causes` of an `IndexedRun`."""
    created = f"{datetime.fromtimestamp(created_ns(folder.path) / 1e9, UTC):%Y-%m-%dT%H:%M:%SZ}"
    try:
        run, verdict = folder.run(), folder.verdict()
        metadata = _convert("run.json", run, _RunFields)
        result = None if verdict is None else _convert("verdict.json", verdict, _VerdictFields)
        why_none = _missing_verdict_reason(folder) if verdict is None else None
    except StoreError as error:
        return Entry(name=folder.name, created=created, why_none=f"{UNREADABLE}: {error}"), {}, {}
    entry = Entry(
        name=folder.name,
        created=metadata.created or created,
        system=metadata.options.system,
        system_name=system_name(run) or metadata.options.system,
        workloads=tuple(metadata.options.workload),
        place=metadata.options.cluster,
        bug=metadata.options.bug,
        seed=metadata.seed,
        commit=metadata.tested.commit or version_label(metadata.tested),
    )
    if verdict is None or result is None:
        return msgspec.structs.replace(entry, why_none=why_none), {}, {}
    stored = decode_verdict(verdict)
    texts_by = texts_by_failure(run, stored)
    checked = msgspec.structs.replace(
        entry,
        verdict=result.verdict,
        operations=result.operations.total,
        interrupted=result.interrupted,
        cause=next((IndexedCause(plain(cause.rule, 80), plain(cause.text, 1200)) for cause in stored.causes), None),
        failures=_symptoms(texts_by, failure_groups(run, stored)),
    )
    words = {found: "\n".join([_names(found), *texts[:MAX_TEXTS]]) for found, texts in texts_by.items()}
    return checked, words, causes_by_failure(run, stored)


def _symptoms(texts: Mapping[Failure, Sequence[str]], groups: Sequence[FailureGroup]) -> tuple[ObservedFailure, ...]:
    """Lists each symptom once, with the number of the first bug that shows it. A bug's clearest symptom comes first."""
    numbers: dict[Failure, int] = {}
    for number, group in enumerate(groups, start=1):
        for symptom in group.symptoms:
            numbers.setdefault(symptom, number)
    for symptom in texts:  # an unexplained symptom is merged into the bug that explains another like it
        including = (number for number, group in enumerate(groups, start=1) if group.includes(symptom))
        numbers.setdefault(symptom, next(including))
    return tuple(ObservedFailure(symptom, texts[symptom][0], number) for symptom, number in numbers.items())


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
    can_be_checked = folder.history_path.exists() or folder.is_unfinished_simulation()
    return "not checked (raftstorm check)" if can_be_checked else "never started: nothing was recorded"
