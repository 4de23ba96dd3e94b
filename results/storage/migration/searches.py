"""The formats of a search's directory, of a hunt's journal, and of the journal of a reproducer's attempts.

A resumed search appends to the journals of the release that began it, so since format 4 each line has its own number.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Any, Final

import msgspec

from raftstorm.results.storage.migration.chain import apply_steps
from raftstorm.results.storage.migration.failures import (
    Record,
    classes_of,
    convert_labels,
    convert_members,
    convert_observed,
    convert_short_schedule,
    convert_signature,
    convert_witness,
    regroup,
)
from raftstorm.results.storage.migration.options import rename_options
from raftstorm.results.storage.migration.runs import Writer
from raftstorm.results.storage.migration.simulations import migrate_simulator_options
from raftstorm.results.storage.migration.verdicts import rule_from_text
from raftstorm.results.storage.untrusted_values import mapping, mappings, plain, whole

_Words = tuple[str, ...]
_Step = Callable[[Record], Record]

_RENAMED_MEMBERS: Final = {
    "verdict": "came",
    "faults": "fault_counts",
    "forms": "form_coverage",
    "reach": "main_phase",
    "wall_s": "seconds",
}
_BEFORE_LOG_QUOTE: Final = re.compile(r"(?<=\scontaining\s).*(?:It logged|Its log ends with): (?=\S)")


def _unchanged(record: Record) -> Record:
    """Format 1 added its number, 2 the options that vary between runs, and 3 searches of real nodes.

    Format 5 changed only the record of a finished run, and a label."""
    return record


def _steps(to_format_4: _Step, to_format_5: _Step = _unchanged) -> tuple[_Step, ...]:
    return _unchanged, _unchanged, _unchanged, to_format_4, to_format_5


def _renamed(record: Record, old: str, new: str) -> Record:
    return {new if name == old else name: value for name, value in record.items()}


def _convert_options(options: Record, *, is_simulated: bool = False) -> Record:
    return migrate_simulator_options(rename_options(options), is_simulated=is_simulated)


def _convert_settings(settings: Record) -> Record:
    is_simulated = not settings.get("real")
    settings = convert_members(settings, options=partial(_convert_options, is_simulated=is_simulated))
    if str(settings.get("version")).startswith(("0.4.", "0.5.")):
        settings = convert_members(settings, options=_with_shorter_patterns)
    return settings


def _with_shorter_patterns(options: Record) -> Record:
    """0.4 and 0.5 described an exit in other words. The part of a pattern that quotes the server's log still fits."""
    patterns = options.get("expected")
    if not isinstance(patterns, list):
        return options
    return options | {"expected": [_BEFORE_LOG_QUOTE.sub("", str(pattern)) for pattern in patterns]}


class _Finding(msgspec.Struct, frozen=True):
    """Up to 0.15, a journal had one of these for all anomalies of a run that have the same signature."""

    checker: str
    kind: str
    text: str
    rule: str = ""
    group: int = 0
    expected: str = ""
    site: str = ""
    cannot_restart: bool = False
    returned: bool = False
    lost: bool = False
    spoils: bool = False
    has_leader: bool | None = None
    errors: _Words | None = None
    after: tuple[_Words, ...] = ()
    """The different circumstances of the anomalies. Each item of `suspects`, `forms` and `limits` begins with one."""
    suspects: tuple[tuple[_Words, int, bool], ...] = ()
    forms: tuple[tuple[_Words, _Words], ...] = ()
    limits: tuple[tuple[_Words, Any], ...] = ()
    episode: int | None = None
    """At first, all circumstances had this one suspect."""

    def records(self) -> Iterator[Record]:
        """Yields one of today's records for each set of circumstances and of forms."""
        suspects = {after: (episode, is_alone) for after, episode, is_alone in self.suspects}
        default_episode = None if suspects else self.episode
        for after in self.after or [()]:
            episode, has_one_suspect = suspects.get(after, (default_episode, False))
            for forms in [used for circumstances, used in self.forms if circumstances == after] or [()]:
                yield {
                    "failure": self._signature(),
                    "text": self.text,
                    "group": self.group,
                    "returned": self.returned,
                    "after": after,
                    "classes": classes_of(after),
                    "has_leader": self.has_leader,
                    "forms": forms,
                    "errors": self.errors,
                    "names_forms": bool(self.forms),
                    "episode": episode,
                    "has_one_suspect": has_one_suspect,
                    "hides_others": self.spoils,
                    "limit": dict(self.limits).get(after),
                }

    def _signature(self) -> Record:
        workload, _, checker = plain(self.checker, 200).rpartition(": ")
        rule = self.rule
        if self.checker == "simulation" and not rule:  # as in 0.1
            rule = rule_from_text(self.text)
        return {
            "system": "",
            "workload": workload,
            "checker": checker,
            "kind": plain(self.kind or "invalid", 80),
            "rule": plain(rule, 80),
            "pattern": self.expected,
            "site": self.site,
            "cannot_restart": self.cannot_restart,
            "lost": self.lost,
        }


def _convert_outcome(outcome: Record) -> Record:
    outcome = _renamed(outcome, "trouble", "error")
    outcome = convert_members(outcome, choices=rename_options)
    for name in {"findings", "expected"} & outcome.keys():
        findings = msgspec.convert(outcome[name], list[_Finding])
        outcome[name] = regroup([record for finding in findings for record in finding.records()])
    return outcome


def _to_finished_run(line: Record) -> Record:
    """Up to 0.16, searches and reproducers each had a record of their own. That of a reproducer had no number."""
    if "sightings" in line:
        return _attempt_to_finished_run(line)
    run = {_RENAMED_MEMBERS.get(name, name): value for name, value in line.items() if value is not None}
    if witness := mapping(line.get("witness")):
        run["witness"] = convert_witness(witness)["witness"]
    findings, expected = mappings(line.get("findings")), mappings(line.get("expected"))
    last_group = max((whole(each.get("group")) or 0 for each in findings), default=0)
    expected = [each | {"group": last_group + (whole(each.get("group")) or 1)} for each in expected]
    return convert_labels(run | {"failures": findings + expected})


def _attempt_to_finished_run(attempt: Record) -> Record:
    failures = [each | {"group": number} for number, each in enumerate(mappings(attempt["sightings"]), start=1)]
    return convert_witness(attempt) | {
        "seed": 0,
        "came": "invalid" if failures else "unknown" if attempt.get("unknown") else "valid",
        "failures": failures,
        "fingerprint": attempt.get("fingerprint"),
        "fix": next(iter(mappings(attempt.get("fixes"))), None),
    }


def _convert_reduction(reduction: Record) -> Record:
    return convert_members(reduction, failure=convert_signature, schedule=convert_short_schedule)


def _convert_bug(bug: Record) -> Record:
    return convert_members(bug, evidence=convert_observed, schedule=convert_short_schedule)


def _convert_bug_list(bug_list: Record) -> Record:
    return convert_members(bug_list, bugs=_convert_bug)


def _convert_hunt_line(line: Record) -> Record:
    """A hunt stores all options. Up to 0.15, the default of `block-outbound` was False, which was no choice."""
    line = convert_members(line, options=_convert_options, outcome=_convert_outcome)
    options = mapping(line.get("options"))
    if options.get("block-outbound") is False and Writer.of(line).release < (0, 16):
        line["options"] = options | {"block-outbound": None}
    return line


_SETTINGS_STEPS: Final = _steps(_convert_settings)
RUN_STEPS: Final = _steps(_convert_outcome, _to_finished_run)
REDUCTION_STEPS: Final = _steps(_convert_reduction, convert_labels)
BUG_LIST_STEPS: Final = _steps(_convert_bug_list)
HUNT_STEPS: Final = _steps(_convert_hunt_line, partial(convert_members, outcome=_to_finished_run))
FORMAT: Final = len(_SETTINGS_STEPS)


def migrate_settings(settings: Record, options_of_runs: Iterable[Mapping[str, Any]]) -> Record:
    """Converts the object in explore.json. `options_of_runs` is read only if it is needed.

    0.10 required a failover once it had seen one. A search with a run that failed by that has promised it."""
    settings = apply_steps(_SETTINGS_STEPS, settings, settings.get("format")) | {"format": FORMAT}
    may_imply_failover = settings.get("real") and settings.get("version") == "0.10.0"
    if may_imply_failover and any(options.get("failover-timeout") == 0 for options in options_of_runs):
        return convert_members(settings, options=lambda options: options | {"failover-timeout": 0})
    return settings
