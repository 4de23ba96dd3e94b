"""A stored simulated run, opened just before its first contradiction: the same seed and what was said make it again."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from importlib.metadata import version
from typing import Any

import msgspec

from raftstorm.checkers.history import HistoryError
from raftstorm.checkers.wording import plainly
from raftstorm.harness.errors import BadInput
from raftstorm.harness.live.virtual.line import Wanted
from raftstorm.harness.live.virtual.past import NEVER, Moment, Way
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.results.errors import StoreError
from raftstorm.results.formats import written_by
from raftstorm.results.store import RunFolder


class _Told(msgspec.Struct):
    """What run.json tells of a simulation."""

    asked: Experiment
    findings: list[dict[str, Any]] = []
    by_hand: tuple[Moment, ...] = ()
    stood_ns: int | None = None
    """Of a session that was killed: where time stood still."""


def stored_run(folder: RunFolder, into: RunFolder, command: str) -> Wanted:
    """`into`: the folder of the session. Raises BadInput for a run that cannot be made again."""
    run = folder.run()
    if "simulation" not in run:
        raise BadInput(f"{folder.name} was not simulated: only a run in virtual time (--cluster sim) can be opened.")
    try:
        told = msgspec.convert(run["simulation"], _Told)
    except msgspec.ValidationError as error:
        raise BadInput(f"{folder.name} cannot be made again by this version: {plainly(error)}.") from error
    way = _way(folder, run, told)
    if run.get("version") != version("raftstorm"):
        way.answer["text"] += f"; {written_by(run.get('version'))} made this run, so it may go another way here"
    return Wanted(told.asked, str(into.path.resolve()), command, way)


def _way(folder: RunFolder, run: Mapping[str, Any], told: _Told) -> Way:
    """To where it was killed, or to its first contradiction; else to the end of what somebody did by hand; else to its
    beginning."""
    if told.stood_ns is not None:
        return Way(told.by_hand, NEVER, told.stood_ns, {"text": "time stands still where the session was killed"})
    at_ns, why = min(_contradictions(folder, told), default=(None, ""))
    if at_ns is not None:
        before = tuple(moment for moment in told.by_hand if moment.at_ns <= at_ns)
        return Way(before, NEVER, at_ns, {"text": f"time stands still just before this: {why}"})
    still = {"text": "time stands still: nothing contradicts itself in this run"}
    if told.by_hand:
        *earlier, last = told.by_hand
        return Way(tuple(earlier), last.event, last.at_ns, still)
    return Way((), NEVER, _main_ns(run), still)


def _main_ns(run: Mapping[str, Any]) -> int:
    begins: int = next((phase["begin"] for phase in run.get("phases", []) if phase["name"] == "main"), 0)
    return begins


def _contradictions(folder: RunFolder, told: _Told) -> Iterator[tuple[int, str]]:
    """From when on each can be seen coming, and what it is."""
    for finding in told.findings:
        yield finding["time"] - 1, finding["text"]
    anomalies = [each for each in (folder.verdict() or {}).get("anomalies", ()) if each.get("operations")]
    if not anomalies:
        return
    try:
        events = folder.history().events
    except (StoreError, HistoryError):
        return
    began = {event.index: event.time for event in events}
    for anomaly in anomalies:
        times = [began[index] for index in anomaly["operations"] if index in began]
        if times:
            yield max(times) - 1, anomaly["text"]
