"""What the index keeps of a run, and what `raftstorm runs` says about it."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple, TypeVar

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.checkers.wording import plainly
from raftstorm.results.cause.stored import stored
from raftstorm.results.comments import read_comments
from raftstorm.results.errors import StoreError
from raftstorm.results.failure import Failure, ObservedFailure, failure, texts_by_failure, with_rules
from raftstorm.results.figures import figures
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.report.values import plain
from raftstorm.results.store import RunFolder, made_ns
from raftstorm.results.text import printable

FILE = TypeVar("FILE", bound=msgspec.Struct)
UNREADABLE: Final = "unreadable"
MOST_TEXTS: Final = 50
"""Of one failure in one run, for searches: further ones hardly say anything new."""


class Why(msgspec.Struct, frozen=True, gc=False):
    """A cause: the rule that was broken, if that is known, and a sentence."""

    rule: str = ""
    text: str = ""


class Entry(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """Nothing in it can refer to itself; without that search for cycles a list of thousands takes half the time."""

    name: str
    """Also of its folder."""
    created: str
    """ISO 8601 in UTC."""
    verdict: Verdict | None = None
    why_none: str | None = None
    """Why there is no verdict."""
    system: str = ""
    workloads: tuple[str, ...] = ()
    place: str = ""
    """sim, docker, ..."""
    bug: str | None = None
    seed: int | None = None
    commit: str | None = None
    branch: str | None = None
    operations: int | None = None
    interrupted: Any = None
    figures: dict[str, float] = {}
    failures: tuple[ObservedFailure, ...] = ()
    comments: int = 0
    cause: Why | None = None

    @property
    def is_readable(self) -> bool:
        return self.why_none is None or not self.why_none.startswith(UNREADABLE)


class Read(NamedTuple):
    """A run, and the words that it is found by."""

    entry: Entry
    told: dict[Failure, str]
    """All words of each of its failures."""
    causes: dict[Failure, str]
    """In a sentence, where one is known."""
    remarks: str
    """What else may be looked for: its name, bug and cause, and what people said about it."""


class Options(msgspec.Struct):
    workload: list[str] = []
    system: str = "raft"
    cluster: str = ""
    bug: str | None = None


class Told(msgspec.Struct):
    """The parts of run.json that are kept."""

    created: str | None = None
    seed: int | None = None
    options: Options = msgspec.field(default_factory=Options)
    tested: Revision = Revision()


class Counts(msgspec.Struct):
    total: int


class Judged(msgspec.Struct):
    """The parts of verdict.json that are kept as they are."""

    verdict: Verdict
    operations: Counts
    interrupted: Any = None


def read(folder: RunFolder) -> Read:
    """One that cannot be read says why, and harms no other."""
    entry, told, causes = _judged(folder)
    said = read_comments(folder.path)
    cause = entry.cause or Why()
    words = [entry.name, entry.bug or "", cause.rule, cause.text, *(f"{each.by} {each.text}" for each in said)]
    remarks = "\n".join(printable(" ".join(word.split())) for word in words if word)
    return Read(msgspec.structs.replace(entry, comments=len(said)), told, causes, remarks)


def _judged(folder: RunFolder) -> tuple[Entry, dict[Failure, str], dict[Failure, str]]:
    made = f"{datetime.fromtimestamp(made_ns(folder.path) / 1e9, UTC):%Y-%m-%dT%H:%M:%SZ}"
    try:
        run, verdict = folder.run(), folder.verdict()
        told = _told("run.json", run, Told)
        judged = None if verdict is None else _told("verdict.json", verdict, Judged)
    except StoreError as error:
        return Entry(name=folder.name, created=made, why_none=f"{UNREADABLE}: {error}"), {}, {}
    entry = Entry(
        name=folder.name,
        created=told.created or made,
        system=told.options.system,
        workloads=tuple(told.options.workload),
        place=told.options.cluster,
        bug=told.options.bug,
        seed=told.seed,
        commit=told.tested.commit,
        branch=told.tested.branch,
    )
    if verdict is None or judged is None:
        return msgspec.structs.replace(entry, why_none=_unjudged(folder)), {}, {}
    told_by = texts_by_failure(run, verdict)
    judged_run = msgspec.structs.replace(
        entry,
        verdict=judged.verdict,
        operations=judged.operations.total,
        interrupted=judged.interrupted,
        cause=_cause(verdict),
        figures=figures(verdict),
        failures=tuple(ObservedFailure(found, texts[0]) for found, texts in told_by.items()),
    )
    words = {found: "\n".join([_names(found), *texts[:MOST_TEXTS]]) for found, texts in told_by.items()}
    return judged_run, words, _causes(entry.system, verdict)


def _causes(system: str, verdict: Mapping[str, Any]) -> dict[Failure, str]:
    """Each failure's own: a run may have several."""
    texts = {place: cause.text for cause in stored(verdict) or () if cause.rule for place in cause.anomalies}
    found: dict[Failure, str] = {}
    for place, (anomaly, rule) in enumerate(with_rules(verdict)):
        if place in texts:
            one = failure(system, plain(anomaly.get("checker") or "", 200), anomaly, rule)
            found.setdefault(one, plain(texts[place], 1200))
    return found


def _cause(verdict: Mapping[str, Any]) -> Why | None:
    return next((Why(plain(cause.rule, 80), plain(cause.text, 1200)) for cause in stored(verdict) or ()), None)


def _names(found: Failure) -> str:
    """As people may type them: stale-read, stale read."""
    name = f"{found} {found.checker}"
    return f"{name} {name.replace('-', ' ')}"


def _told(name: str, content: dict[str, Any], form: type[FILE]) -> FILE:
    try:
        return msgspec.convert(content, form)
    except msgspec.ValidationError as error:
        raise StoreError(f"{name} does not fit: {plainly(error)}") from error


def _unjudged(folder: RunFolder) -> str:
    """A run that was killed can still be judged, unless it recorded nothing."""
    return "not judged (raftstorm check)" if folder.history_path.exists() else "never began: nothing was recorded"
