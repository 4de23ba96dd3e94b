"""The formats of run.json. Its number covers the whole directory, so verdicts.py and events.py go by it too.

Format 1 lasted from release 0.1 to 0.15, during which members were only added. Each function below therefore tells
from the members themselves whether it applies. It leaves malformed ones alone, for the reader to report.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from raftstorm.results.storage.migration.chain import apply_steps
from raftstorm.results.storage.migration.options import rename_options
from raftstorm.results.storage.migration.reproducers import SPLIT_SCENARIOS
from raftstorm.results.storage.migration.simulations import migrate_simulation
from raftstorm.results.storage.migration.verdicts import rule_from_text
from raftstorm.results.storage.untrusted_values import listing, mapping, mappings, number, whole

if TYPE_CHECKING:
    from raftstorm.checkers.events import Event

Run = dict[str, Any]

_FILES_FORMAT: Final = "files_format"
"""The format of the other files. A night or a search may save a converted run.json again, but never converts those."""
_NS: Final = 1_000_000_000
_FINAL_RESTART: Final = "restarting all nodes"
_GAVE_UP: Final = re.compile(
    r"(?:No leader was elected|The cluster did not become ready).*? within (\d+(?:\.\d+)?) s: "
)
_FAILED_REMOUNT: Final = re.compile(r"start service (\S+): invalid mount config.*transport endpoint is not connected")
_CONVERGENCE_SETTING: Final = re.compile(r"convergence_timeout_s=(\d+(?:\.\d*)?)")
_MIN_PAUSE_S: Final = 5.0
"""In release 0.7, a shorter limit ended the final reads, but promised nothing about pauses during the run."""
_TIME_OF_DAY: Final = re.compile(r"\d\d:\d\d:\d\d")


class OtherFiles(NamedTuple):
    """The rest of a run directory, from which a few members are derived. A file that cannot be read is empty."""

    verdict: Callable[[], dict[str, Any]] = dict
    events: Callable[[], Sequence[Event]] = tuple
    log: Callable[[str], str] = lambda node: ""


class Writer(NamedTuple):
    """What run.json says about the raftstorm that wrote a directory."""

    format: int = 0
    release: tuple[int, int] = (0, 1)

    @classmethod
    def of(cls, run: Run) -> Writer:
        version = re.match(r"(\d{1,4})\.(\d{1,4})\.", str(run.get("version")))
        release = (int(version[1]), int(version[2])) if version else (0, 1)
        return cls(whole(run.get(_FILES_FORMAT, run.get("format"))) or 0, release)

    @property
    def is_current(self) -> bool:
        return self.format >= FORMAT


def bundled_backend(name: str) -> dict[str, Any]:
    """Describes a backend of which only the name was stored, as before release 0.3."""
    return {"name": name, "simulated": name == "sim", "shares_clock": name in ("docker", "local", "sim")}


def _options(run: Run) -> Run:
    if not isinstance(run.get("options"), dict):
        return {}
    options = rename_options(run["options"])
    if options.get("block-outbound") is False and Writer.of(run).release < (0, 16):
        options["block-outbound"] = None  # that was the default, and not the user's choice
    return {"options": options}


def _simulation(run: Run) -> Run:
    if not isinstance(run.get("simulation"), dict):
        return {}
    simulation = dict(run["simulation"])
    if isinstance(simulation.get("asked"), dict):
        simulation["asked"] = rename_options(simulation["asked"])
    if isinstance(simulation.get("findings"), list):
        simulation["findings"] = [_with_rule(finding) for finding in simulation["findings"]]
    return {"simulation": simulation}


def _with_rule(finding: Any) -> Any:
    if not isinstance(finding, dict) or finding.get("rule"):
        return finding
    return finding | {"rule": rule_from_text(str(finding.get("text")))}


def _backend(run: Run) -> Run:
    if isinstance(run.get("backend"), dict):
        return {}
    return {"backend": bundled_backend(str(mapping(run.get("options")).get("cluster", "docker")))}


def _topology(run: Run) -> Run:
    """Before release 0.3, all nodes were servers that clients connect to."""
    if "topology" in run:
        return {}
    return {"topology": [{"name": node["name"]} for node in mappings(run.get("nodes")) if "name" in node]}


def _steps(run: Run) -> Run:
    """Before release 0.4, only the phases showed whether a requested restart took place."""
    ended_early = run.get("trouble") is not None or run.get("interrupted") or run.get("run_seconds") is None
    if "steps" in run or ended_early or run.get("simulation") or not mapping(run.get("options")).get("final-restart"):
        return {}
    if _length_s(run, _FINAL_RESTART) is not None:
        return {}
    reason = "--final-restart was given, but not every node had caught up"
    return {"steps": [{"name": _FINAL_RESTART, "skipped": reason}]}


def _length_s(run: Run, name: str) -> float | None:
    """Returns the length of a phase, or None unless it has ended."""
    for phase in mappings(run.get("phases")):
        begin_ns = number(phase.get("begin"))
        end_ns = number(phase.get("end"))
        if phase.get("name") == name and begin_ns is not None and end_ns is not None:
            return (end_ns - begin_ns) / _NS
    return None


def _accident(run: Run) -> Run:
    """Before accidents were recorded, a dead disk showed only in the error with which its server failed to restart."""
    failed = _FAILED_REMOUNT.search(str(run.get("trouble")))
    if failed is None or run.get("accident") is not None:
        return {}
    exits = [each for each in mappings(run.get("exits")) if each.get("node") == failed[1]]
    intact_until = max((whole(each.get("earliest")) or 0 for each in exits), default=0)
    return {"accident": {"intact_until": intact_until, "disk_of": failed[1]}}


def _recovery_limit(run: Run) -> Run:
    """Before release 0.7, the limit was only in the message with which a run gave up waiting for a leader."""
    gave_up = _GAVE_UP.match(str(run.get("trouble")))
    if gave_up is None or run.get("recovery") is not None:
        return {}
    return {"recovery": {"limit_s": float(gave_up[1])}}


def _implied_failover(run: Run, files: OtherFiles) -> Run:
    """Release 0.10 inferred the promise of failover. A run that failed by it counts as having declared it."""
    if Writer.of(run).release != (0, 10) or not isinstance(run.get("options"), dict):
        return {}
    details = [mapping(anomaly.get("details")) for anomaly in mappings(files.verdict().get("anomalies"))]
    # Other outages have both of these or neither.
    if not any("first_failed" in each and "last_served" not in each for each in details):
        return {}
    members = {"options": {"failover-timeout": 0} | run["options"]}
    if isinstance(run.get("recovery"), dict):
        failover = {"failover_s": run["recovery"].get("limit_s"), "failover_source": "--failover-timeout"}
        members["recovery"] = run["recovery"] | failover
    return members


def _work_limit(run: Run, files: OtherFiles) -> Run:
    """Release 0.7 waited for accepted work, but did not store for how long."""
    recovery = run.get("recovery")
    if Writer.of(run).release != (0, 7) or not isinstance(recovery, dict):
        return {}
    options = mapping(run.get("options"))
    if options.get("read-mode") in (None, "linearizable", "lease"):
        return {}
    settings = [_CONVERGENCE_SETTING.fullmatch(str(setting)) for setting in listing(options.get("param"))]
    given_s = [float(setting[1]) for setting in settings if setting]
    waited_s = _length_s(run, "final reads")
    if given_s:
        limit_s = given_s[-1]
    elif waited_s is not None and _was_work_waiting(files.events()):  # so the final reads lasted until the limit
        limit_s = max(int(waited_s), 1)
    else:
        limit_s = recovery.get("limit_s", 0)
    return {"recovery": {"work_limit_s": limit_s, "min_pause_s": _MIN_PAUSE_S} | recovery}


def _was_work_waiting(events: Sequence[Event]) -> bool:
    """Returns whether accepted requests were still waiting after the first final reads."""
    from raftstorm.checkers.cluster.progress import Backlog  # most commands need no checker
    from raftstorm.checkers.events import FINAL_RESTART

    backlog = Backlog(min_pause_s=1)
    for event in events:
        if event.f == FINAL_RESTART:
            break
        backlog.observe(event)
    return backlog.pause() is not None


def _settings_readings(run: Run) -> Run:
    """Release 0.13 did not record whose `limits` it had read, which is certain only with one server."""
    servers = [node.get("name") for node in mappings(run.get("topology")) if not node.get("proxy")]
    if not run.get("limits") or run.get("settings_readings") or len(servers) != 1:
        return {}
    return {"settings_readings": [{"node": servers[0], "time": 0, "limits": run["limits"]}]}


def _log_arrivals(run: Run, files: OtherFiles) -> Run:
    """Releases 0.8 and 0.9 recorded `log_times`, which apply only to the lines without a timestamp of their own."""
    log_times = mapping(run.get("log_times"))
    if not log_times or "log_arrivals" in run:
        return {}
    return {"log_arrivals": {node: [*_arrivals(times, files.log(node))] for node, times in log_times.items()}}


def _arrivals(times: Any, log: str) -> Iterator[list[int | None]]:
    """Yields the line numbers at which the time of arrival changes, each with that time or None."""
    pairs = [pair for pair in listing(times) if len(listing(pair)) == 2]
    recorded_ms = {whole(line_number): whole(time_ms) for line_number, time_ms in pairs}
    latest_ms = previous_ms = None
    for line_number, line in enumerate(log.split("\n"), start=1):
        latest_ms = recorded_ms.get(line_number, latest_ms)
        has_own_time = line_number not in recorded_ms and _TIME_OF_DAY.search(line)
        arrival_ms = None if has_own_time else latest_ms
        if arrival_ms != previous_ms:
            yield [line_number, arrival_ms]
        previous_ms = arrival_ms


def _failure_rate(run: Run) -> Run:
    """The first shrinker stored the rate only as the end of its sentence."""
    if run.get("failure_rate") or not isinstance(run.get("shrunk"), str):
        return {}
    return {"failure_rate": run["shrunk"].rpartition(": ")[2]}


def _scenario_parts(run: Run) -> Run:
    """Some scenarios of release 0.14 have been split since."""
    if Writer.of(run).release != (0, 14):
        return {}
    return {"scenario_parts": {name: part for name, (part, _) in SPLIT_SCENARIOS.items()}}


def _to_format_1(run: Run) -> Run:
    """Format 1 only added its number."""
    return run


def _to_format_2(run: Run, files: OtherFiles) -> Run:
    """Each of these returns the members that it adds or replaces."""
    run = migrate_simulation(run, Writer.of(run).release)
    for derive in (_options, _simulation, _backend, _topology, _steps, _accident, _settings_readings, _failure_rate):
        run = run | derive(run)
    for derive_from_files in (_implied_failover, _work_limit, _log_arrivals):
        run = run | derive_from_files(run, files)
    return run | _recovery_limit(run) | _scenario_parts(run)


FORMAT: Final = 2


def migrate_run(run: Run, files: OtherFiles) -> Run:
    """Converts the object in run.json."""
    steps = (_to_format_1, partial(_to_format_2, files=files))
    converted = apply_steps(steps, run, run.get("format")) | {"format": FORMAT}
    writer = Writer.of(run)
    return converted if writer.is_current else converted | {_FILES_FORMAT: writer.format}
