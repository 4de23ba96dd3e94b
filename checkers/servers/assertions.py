"""Checks the assertions that servers make through an Antithesis SDK (docs/reference/client.md).

An SDK writes a record when an assertion first holds and when it first fails. One that has a catalog also declares all
assertions at startup, in records whose `hit` is false. Records have no time, so a failure is placed by its start.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, Literal, NamedTuple

import msgspec

from raftstorm.checkers.events import Event
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.servers.server_exits import downtimes
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

NAME: Final = "assertions"
MAX_ANOMALIES: Final = 20
MAX_LISTED: Final = 5
MAX_DETAILS_CHARACTERS: Final = 300
_MARKER: Final = "antithesis_assert"
_DISK_ERROR: Final = re.compile(r"input/output error|no space left on device|\b(EIO|ENOSPC)\b", re.IGNORECASE)
_BUFFERING_SDK: Final = re.compile(r'^(?=.*"name": *"C\+\+").*"sdk_version": *"0\.([0-3]\.\d+|4\.[0-5])"', re.MULTILINE)


class Output(NamedTuple):
    """What one server process wrote. `start` counts the starts of its node from 1."""

    node: str
    start: int
    text: str


class Location(msgspec.Struct):
    file: str = ""
    begin_line: int = 0
    function: str = ""

    def __str__(self) -> str:
        function = f" in {self.function}" if self.function else ""
        return f"{self.file}:{self.begin_line}{function}" if self.file else "an unknown location"


class Record(msgspec.Struct):
    assert_type: Literal["always", "sometimes", "reachability"]
    message: str
    condition: bool
    hit: bool
    must_hit: bool
    location: Location | None = None
    details: Any = None

    @property
    def kind(self) -> str:
        if self.assert_type != "reachability":
            return self.assert_type
        return "reachable" if self.must_hit else "unreachable"

    @property
    def label(self) -> str:
        """Identifies the assertion across nodes, runs and versions of the source."""
        return f'{self.kind} "{self.message}"'

    @property
    def failed(self) -> bool:
        return self.hit and (self.kind == "unreachable" or (self.kind == "always" and not self.condition))

    @property
    def covered(self) -> bool:
        return self.hit and (self.condition or self.kind != "sometimes")


def check_assertions(outputs: Iterable[Output], nemesis: Sequence[Event] = ()) -> Result:
    """Reports each failed assertion once. `details["covered"]` tells for each one that should hold whether it did.

    An assertion that only reports a disk error does not count on a node whose disk a fault has made fail."""
    disk_faults = [each for each in downtimes(nemesis) if Effect.IMPAIRS_DISK in each.effects]
    impaired = {node for each in disk_faults for node in each.targets if each.may_make_quit(node)}
    excused: dict[str, str] = {}
    failures: dict[str, list[tuple[Output, Record]]] = {}
    covered: dict[str, bool] = {}
    evaluated, unreadable = set[str](), list[str]()
    outputs = list(outputs)
    for output in outputs:
        for record in _records(output, unreadable):
            if record.hit:
                evaluated.add(record.label)
            if record.failed and output.node in impaired and _DISK_ERROR.search(str(record.details)):
                excused[record.label] = f"{record.label} failed on {output.node}, but only over an injected disk error."
            elif record.failed:
                failures.setdefault(record.label, []).append((output, record))
            if record.must_hit:
                covered[record.label] = covered.get(record.label, False) or record.covered
    reason = f"{unreadable[0]} is not an assertion record that this version can read" if unreadable else None
    summary = describe_uncovered(covered, MAX_LISTED)
    return Result(
        checker=NAME,
        verdict=Verdict.INVALID if failures else Verdict.UNKNOWN if reason else Verdict.VALID,
        anomalies=[_anomaly(each) for each in failures.values()][:MAX_ANOMALIES],
        reason=reason,
        operations=len(evaluated),
        details={
            "promise": "No `always` assertion of a server fails, and no `unreachable` one is reached.",
            "covered": covered,
            "warnings": [warning for warning in (_describe_buffering(outputs), summary, *excused.values()) if warning],
        },
    )


def describe_uncovered(covered: Mapping[str, bool], limit: int | None = None) -> str | None:
    """Returns a sentence that lists the assertions that never held, if there are any."""
    missed = sorted(label for label, held in covered.items() if not held)
    listed = missed[:limit]
    more = f", and {len(missed) - len(listed)} more" if listed != missed else ""
    return f"{len(missed)} of {len(covered)} assertions never held: {', '.join(listed)}{more}." if missed else None


def _describe_buffering(outputs: Sequence[Output]) -> str | None:
    """Returns a warning if records may have stayed in a server's memory."""
    lost = "does not flush its output, so failed assertions may be missing"
    if nodes := sorted({output.node for output in outputs if _BUFFERING_SDK.search(output.text[:1000])}):
        return f"The version of the Antithesis C++ SDK on {', '.join(nodes)} {lost}."
    if nodes := sorted({output.node for output in outputs} - {output.node for output in outputs if output.text}):
        return f"The assertion files of {', '.join(nodes)} are empty. The Antithesis C++ SDK up to 0.4.5 {lost}."
    return None


def _records(output: Output, unreadable: list[str]) -> Iterator[Record]:
    lines = output.text.split("\n")
    for number, line in enumerate(lines, start=1):
        if _MARKER not in line:
            continue
        with suppress(ValueError, AttributeError, RecursionError, msgspec.ValidationError):
            # A process that truncates the file leaves a hole before the next record of another one.
            if (record := json.loads(line.lstrip("\0")).get(_MARKER)) is not None:
                yield msgspec.convert(record, Record)
            continue
        if number < len(lines):  # a kill may cut the last line short
            unreadable.append(f"line {number} from start {output.start} of {output.node}")


def _anomaly(failures: Sequence[tuple[Output, Record]]) -> Anomaly:
    output, record = failures[0]
    location = record.location or Location()
    outcome = "was reached" if record.kind == "unreachable" else "failed"
    text = f"{record.label} {outcome} at {location}, on {output.node} after its start number {output.start}"
    if record.details:
        text += f", with {json.dumps(record.details, ensure_ascii=False)[:MAX_DETAILS_CHARACTERS]}"
    if others := sorted({each.node for each, _ in failures} - {output.node}):
        text += f"; also on {', '.join(others)}"
    # As the rule, the message tells this failure from that of another assertion in replays and nightly results.
    details = {"rule": record.message, "node": output.node, "start": output.start, **msgspec.to_builtins(location)}
    return Anomaly(kind="assertion-failed", text=f"{text}.", details=details)
