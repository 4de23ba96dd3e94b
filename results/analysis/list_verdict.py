"""Combines the verdicts of the clusters that shared a list of scenarios into that of the list.

The result has the fields of any other verdict, so summaries, JUnit and the index need not know about parts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.promises import Outcome
from raftstorm.checkers.raft.scenario_log import NAME as REACH_CHECKER
from raftstorm.checkers.raft.scenario_log import Ending, Play, best_known, reached_in, violated_in
from raftstorm.checkers.verdict import Result, Verdict, merge
from raftstorm.results.analysis.cause.verdict_json import with_failures
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import AVAILABILITY, Interruption, decode_verdict
from raftstorm.results.storage.untrusted_values import mapping

Json = Mapping[str, Any]
FAMILIES: Final = "families"
"""The field of a list's run.json that has each scenario's family. Release 0.16 stored that only in the parts."""
DURATION: Final = "list_seconds"
"""The field of a list's run.json that says how long its command has played it."""
_WORST_FIRST: Final = (Verdict.INVALID, Verdict.UNKNOWN, Verdict.VALID)
_PROMISE_ORDER: Final = (Outcome.VIOLATED, Outcome.HELD, Outcome.NOT_CHECKED, Outcome.NOT_PROMISED)


class Part(NamedTuple):
    folder: RunFolder
    verdict: Json
    """It is empty if the run was not checked."""
    plays: Sequence[Play]


def read_part(folder: RunFolder, unsaved: Json | None = None) -> Part:
    """A run that was killed has saved each scenario that it had finished."""
    try:
        verdict, log = unsaved or folder.verdict() or {}, folder.info().scenarios
    except StoreError:
        return Part(folder, {}, [])
    return Part(folder, verdict, decode_verdict(verdict).scenarios if verdict or not log else log.plays)


def list_verdict(folder: RunFolder, unsaved: Mapping[RunFolder, Json] | None = None) -> dict[str, Any]:
    """Returns the verdict of a list, as far as its parts have one, stored or `unsaved`. Raises StoreError."""
    run = folder.info()
    parts = [read_part(each, (unsaved or {}).get(each)) for each in folder.parts()]
    # In the order of the list, which decides under which scenario a violation is listed.
    families = _families(parts) | dict(mapping(run.content.get(FAMILIES)))
    names = map(str, run.options.get("scenario", ()))
    unplayed = [Play(name, Ending.NOT_PLAYED, family=str(families.get(name, ""))) for name in names]
    plays = best_known([*unplayed, *(play for part in parts for play in part.plays)])
    checked = _in_list_order([part for part in parts if part.verdict], plays)
    verdicts = [part.verdict for part in checked]
    checkers = _checkers(verdicts, plays) + _incompleteness(parts, plays)
    decisive = [each for each in verdicts if not lacks_only_scenarios(each)]
    verdict = merge(Verdict(each["verdict"]) for each in (*decisive, *checkers))
    caveat = next(filter(None, (each.get("caveat") for each in verdicts)), None)
    seconds = _duration_s(run, parts)
    was_interrupted = any(each.get("interrupted") for each in verdicts)
    return with_failures(
        {
            "verdict": verdict.value,
            **({"caveat": caveat} if caveat and verdict is Verdict.VALID else {}),
            **_findings(checked),
            "checkers": checkers,
            "promises": _promises(verdicts),
            "scenarios": msgspec.to_builtins(plays),
            "runs": [_describe(part, plays) for part in parts],
            "tested": _tested_by_all(verdicts),
            "gaps": [*{gap["kind"]: gap for each in reversed(verdicts) for gap in each.get("gaps", ())}.values()],
            "operations": _sum((each["operations"] for each in verdicts), ("total", "ok", "fail", "info")),
            "faults": _faults(verdicts),
            "interrupted": msgspec.to_builtins(Interruption(seconds, of=0)) if was_interrupted else None,
            "history_cut": any(each.get("history_cut") for each in verdicts),
            "run": str(folder.path),
            "seed": run.seed,
            "seconds": seconds,
        }
    )


def _families(parts: Sequence[Part]) -> dict[str, str]:
    """A cluster's verdict leaves out the scenarios that it has not played, but its run.json has them."""
    families: dict[str, str] = {}
    for part in parts:
        with suppress(StoreError):
            log = part.folder.info().scenarios
            families |= {play.name: play.family for play in log.plays} if log else {}
    return families


def _duration_s(run: RunInfo, parts: Sequence[Part]) -> float:
    """Clusters overlap, so a command that was killed has lasted from the first one's start to the last one's end."""
    if isinstance(recorded := run.content.get(DURATION), int | float):
        return recorded
    periods = []
    for part in parts:
        with suppress(StoreError, ValueError):
            began_s = datetime.fromisoformat(str(part.folder.run().get("created"))).timestamp()
            periods.append((began_s, began_s + part.verdict.get("seconds", 0)))
    if not periods:
        return 0.0
    begins_s, ends_s = zip(*periods, strict=True)
    return round(float(max(ends_s) - min(begins_s)), 3)


def failing_parts(folder: RunFolder) -> list[RunFolder]:
    """Returns the runs of a result that have anomalies, in the order of its list. Raises StoreError."""
    if not folder.is_list:
        return [folder] if folder.stored_verdict().anomalies else []
    names = dict.fromkeys(anomaly.part for anomaly in folder.stored_verdict().anomalies)
    return [part for name in names for part in folder.parts() if part.name == name]


def lacks_only_scenarios(verdict: Json) -> bool:
    """Returns True if a run is unknown only because it reached no scenario."""
    return [each["checker"] for each in verdict["checkers"] if each["verdict"] != Verdict.VALID] == [REACH_CHECKER]


def _in_list_order(parts: Sequence[Part], plays: Sequence[Play]) -> list[Part]:
    """Clusters end in any order, but a failure belongs to the first scenario that shows it."""
    violated = violated_in(plays)

    def position(part: Part) -> int:
        own = [violated.index(name) for name in violated_in(part.plays) if name in violated]
        return min(own, default=len(violated))

    return sorted(parts, key=position)


def _findings(parts: Sequence[Part]) -> dict[str, Any]:
    """A cause refers to its anomalies by their positions."""
    anomalies: list[Json] = []
    causes: list[Json] = []
    for part in parts:
        for cause in filter(None, (part.verdict.get("cause"), *part.verdict.get("other_causes", ()))):
            positions = [len(anomalies) + each for each in cause.get("anomalies", ())]
            causes.append(cause | {"anomalies": positions})
        anomalies += [anomaly | {"part": part.folder.name} for anomaly in part.verdict["anomalies"]]
    return {"cause": next(iter(causes), None), "other_causes": causes[1:], "anomalies": anomalies}


def _checkers(verdicts: Sequence[Json], plays: Sequence[Play]) -> list[Json]:
    """Returns the worst result of each checker. A cluster need not reach a scenario if another has."""
    by_name: dict[str, list[Json]] = {}
    for result in (result for verdict in verdicts for result in verdict["checkers"]):
        if result["checker"] != REACH_CHECKER or result["verdict"] == Verdict.VALID or not reached_in(plays):
            by_name.setdefault(result["checker"], []).append(result)
    merged: list[Json] = []
    for results in by_name.values():
        worst = min(results, key=lambda result: _WORST_FIRST.index(result["verdict"]))
        anomalies = [anomaly for result in results for anomaly in result.get("anomalies", ())]
        merged.append({**worst, "anomalies": anomalies, "operations": sum(each["operations"] for each in results)})
    # The measurements of one cluster are not those of the list.
    return [{**each, "details": {}} if each["checker"] == AVAILABILITY else each for each in merged]


def _incompleteness(parts: Sequence[Part], plays: Sequence[Play]) -> list[Json]:
    unchecked = sum(not part.verdict and any(play.end for play in part.plays) for part in parts)
    unplayed = sum(play.outcome is Ending.NOT_PLAYED for play in plays)
    reasons = [f"{plural(unchecked, 'cluster')} ended without being checked"] if unchecked else []
    if unplayed:
        reasons.append(f"the list ended with {plural(unplayed, 'scenario')} not played")
    result = Result(checker="list", verdict=Verdict.UNKNOWN, reason="; ".join(reasons), promises=())
    return [msgspec.to_builtins(result)] if reasons else []


def _promises(verdicts: Sequence[Json]) -> list[Json]:
    by_name: dict[str, list[Json]] = {}
    for record in (record for verdict in verdicts for record in verdict.get("promises", ())):
        by_name.setdefault(record["name"], []).append(record)
    return [min(records, key=lambda each: _PROMISE_ORDER.index(each["outcome"])) for records in by_name.values()]


def _tested_by_all(verdicts: Sequence[Json]) -> list[str]:
    first = verdicts[0]["tested"] if verdicts else ()
    return [statement for statement in first if all(statement in each["tested"] for each in verdicts)]


def _sum(rows: Iterable[Json], fields: Sequence[str]) -> dict[str, int]:
    totals: Counter[str] = Counter()
    for row in rows:
        totals.update({name: row.get(name, 0) for name in fields})
    return {name: totals[name] for name in fields}


def _faults(verdicts: Sequence[Json]) -> list[Json]:
    by_kind: dict[str, list[Json]] = {}
    for row in (row for verdict in verdicts for row in verdict.get("faults") or ()):
        by_kind.setdefault(row["kind"], []).append(row)
    return [{**rows[-1], **_sum(rows, ("asked", "effective", "lifted"))} for rows in by_kind.values()]


def _describe(part: Part, plays: Sequence[Play]) -> Json:
    own = {(play.name, play.begin, play.end) for play in part.plays if play.outcome is not Ending.NOT_PLAYED}
    return {
        "name": part.folder.name,
        "run": str(part.folder.path),
        **{field: part.verdict.get(field) for field in ("seed", "verdict", "seconds", "interrupted")},
        "scenarios": [play.name for play in plays if (play.name, play.begin, play.end) in own],
    }
