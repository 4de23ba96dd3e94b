"""Reopens a stored simulated run just before its first anomaly, by replaying its seed and commands."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from importlib.metadata import version
from typing import Any

import msgspec

from raftstorm.checkers.errors import describe_validation_error
from raftstorm.checkers.history import HistoryError
from raftstorm.harness.checking.stored_run import parse_options, violation_text, with_node_command
from raftstorm.harness.errors import BadInput
from raftstorm.harness.provenance.stored_code import Origin, require_trusted
from raftstorm.harness.time_travel.checkpoints import NEVER, LoggedCommand, SeekTarget
from raftstorm.harness.time_travel.simulator_connection import StartRequest
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.format_versions import written_by
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder


class _StoredSimulation(msgspec.Struct):
    """The `simulation` object of run.json."""

    asked: dict[str, Any]
    findings: list[dict[str, Any]] = []
    by_hand: tuple[LoggedCommand, ...] = ()
    stood_ns: int | None = None
    """Where the run was last paused, if it was killed."""


def reopen_request(folder: RunFolder, into: RunFolder, command: str, named: Mapping[str, Any]) -> StartRequest:
    """Builds the request that replays `folder` as the new run `into`, with the code that the user has `named` in place
    of its own. Raises BadInput."""
    run = folder.info()
    if run.simulation is None:
        raise BadInput(f"{folder.name} was not simulated: only runs with --cluster sim can be reopened.")
    try:
        stored = msgspec.convert(run.content.get("simulation"), _StoredSimulation)
    except msgspec.ValidationError as error:
        raise BadInput(
            f"{folder.name} cannot be replayed by this version: {describe_validation_error(error)}."
        ) from error
    require_trusted(stored.asked, named, Origin.of_run(folder))
    own = {name: named[name] for name in ("system", "node-source") if name in named}
    options = parse_options(msgspec.structs.replace(run, options=stored.asked | own))
    experiment = with_node_command(options, named.get("node-command"))
    target = _seek_target(folder, run, stored)
    if run.version != version("raftstorm"):
        target.response["text"] += f"; {written_by(run.version)} recorded this run, so the replay may differ"
    return StartRequest(experiment, str(into.path.resolve()), command, target)


def _seek_target(folder: RunFolder, run: RunInfo, stored: _StoredSimulation) -> SeekTarget:
    """Chooses where a reopened run pauses: where it was killed, or else at its first anomaly, its last command or
    its start."""
    if stored.stood_ns is not None:
        return SeekTarget(stored.by_hand, NEVER, stored.stood_ns, {"text": "paused where the run was killed"})
    at_ns, why = min(_anomaly_times(folder, stored), default=(None, ""))
    if at_ns is not None:
        before = tuple(command for command in stored.by_hand if command.at_ns <= at_ns)
        return SeekTarget(before, NEVER, at_ns, {"text": f"paused just before: {why}"})
    paused = {"text": "paused; this run has no anomalies"}
    if stored.by_hand:
        *earlier, last = stored.by_hand
        is_same_simulator = run.version == version("raftstorm")  # another one numbers its events differently
        return SeekTarget(tuple(earlier), last.event if is_same_simulator else NEVER, last.at_ns, paused)
    return SeekTarget((), NEVER, run.main_phase.begin if run.main_phase else 0, paused)


def _anomaly_times(folder: RunFolder, stored: _StoredSimulation) -> Iterator[tuple[int, str]]:
    """Yields the time just before each anomaly, and its description. Expected ones count only if there is no other."""
    recorded = (folder.verdict() or {}).get("anomalies", ())
    expected = {each["text"] for each in recorded if each.get("expected")}
    skipped = set() if all(each.get("expected") for each in recorded) else expected
    for finding in stored.findings:
        if violation_text(finding) not in skipped:
            yield finding["time"] - 1, finding["text"]
    anomalies = [each for each in recorded if each.get("operations") and each["text"] not in skipped]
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
