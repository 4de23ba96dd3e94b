"""Writes a failing run as a bug report in Markdown, for a maintainer who has never heard of raftstorm.

The same text goes beside a reproducer and into the issue of a night. It is made from the stored run alone, in which
secrets are already masked. Whatever a server or a user wrote is escaped or fenced.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import dropwhile
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.events import LOAD, EventType
from raftstorm.checkers.fault_effects import Effect
from raftstorm.checkers.formatting.operation_text import is_delete
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import HistoryError
from raftstorm.checkers.invariants.recovery_time import load_pauses
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.cause.account import fault_event, trigger_event
from raftstorm.results.analysis.cause.disruptions import crash_verb, last_leaders, victims
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_duration, format_time
from raftstorm.results.analysis.cause.verdict_json import find_causes
from raftstorm.results.analysis.failure_signature import Failure, Harm, examples_of, harm_of
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.nightly.artifacts import REPRODUCER, portable_path
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.sanitize import encodable, for_terminal
from raftstorm.results.storage.store import BUG_REPORT, RunFolder, write_atomically
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict, decode_verdict
from raftstorm.results.storage.untrusted_values import listing, mapping, number, plain, whole
from raftstorm.results.views.headline import Headline, headline

MAX_FAULTS: Final = 6
MAX_LOG_LINES: Final = 5
_MARKUP: Final = re.compile(r"[\\`*_\[\]<>|#~&$@]|:(?=//)")
_FILE_OPTIONS: Final = (
    ("compose", "the services, with the files that it mounts or builds from"),
    ("compose-override", "changes to the services"),
    ("system", "the client, with the request that each operation sends"),
    ("plugin", "an extension of the test"),
    ("inventory", "the machines"),
    ("server", "the server's executable"),
)
_EXPECTED: Final = {
    Harm.WRONG_DATA: "A request that was acknowledged has taken effect and is not undone, and one that was refused has "
    "no effect. A request may fail or time out during a fault, but must not return a wrong result.",
    Harm.CANNOT_RESTART: "The server starts again from the files that it has, without manual repair.",
    Harm.CRASH: "The server keeps running.",
    Harm.UNAVAILABILITY: "Whatever worked before the faults works again soon after they have ended.",
}
_POWER_FAILURE: Final = (
    "The power failure is simulated: the process is killed, and data that it wrote but did not fsync is lost, "
    "wholly or in part. `kill -9` alone does not do that."
)


def write_bug_report(folder: RunFolder, failure: Failure) -> None:
    """Writes the report of a reduced run into its directory. Raises StoreError."""
    if blocks := report_blocks(folder, failure):
        write_atomically(folder.path / BUG_REPORT, encode(blocks))


def stored_bug_report(run: Path | None) -> str:
    return RunFolder(run).text_of(BUG_REPORT) if run else ""


def report_blocks(folder: RunFolder, failure: Failure) -> list[str]:
    """Returns a title and the paragraphs of a report, or nothing if the run lacks this failure. Raises StoreError."""
    verdict = decode_verdict(folder.verdict())
    position = next(iter(examples_of(failure, verdict)), None)
    if position is None:
        return []
    evidence = read_evidence(folder)
    verdict = explained_alone(verdict, position, evidence)
    anomaly, found = verdict.anomalies[0], headline(verdict, 0, verdict.causes)
    system = mapping(evidence.run.get("system")).get("name") or evidence.options.get("system")
    circumstance = triggers.narrowest(triggers.circumstances_of(anomaly))
    # Any other cause only repeats the events.
    has_explanation = bool(found.cause) and (verdict.causes[0].is_known or harm_of(failure) is Harm.UNAVAILABILITY)
    return [
        "# " + escape(f"{system}: {found.title} {triggers.describe(circumstance) if circumstance else ''}"),
        "Found by raftstorm, a test tool that sends requests to a system, injects faults, and checks the responses.",
        *_section("Setup", [_bullets(_setup(evidence))]),
        *_section("Steps", _steps(anomaly, evidence)),
        *_section("Expected behaviour", [_EXPECTED[harm_of(failure)], *_guarantee(anomaly, evidence)]),
        *_section("Observed behaviour", _observed(found, anomaly, has_explanation)),
        *_section("Logs", _logs(found, anomaly, evidence.logs)),
        *_section("Reproducing it", _reproduction(folder, evidence)),
    ]


def read_evidence(folder: RunFolder) -> Evidence:
    try:
        return Evidence.of(folder.history(), run=folder.run(), statuses=folder.statuses(), logs=folder.logs())
    except HistoryError as error:
        raise StoreError(f"{folder.history_path} is damaged: {error}") from error


def explained_alone(verdict: StoredVerdict, position: int, evidence: Evidence) -> StoredVerdict:
    """Returns a verdict with just one anomaly and its cause. A stored cause is worded only for its first anomaly."""
    alone = StoredVerdict(verdict.verdict, anomalies=[verdict.anomalies[position]], checkers=verdict.checkers)
    causes = [cause for cause in verdict.causes if cause.anomalies[:1] == (position,)] or find_causes(alone, evidence)
    return replace(alone, cause=replace(causes[0], anomalies=(0,))) if causes else alone


def _setup(evidence: Evidence) -> Iterator[str]:
    services: dict[str, list[str]] = {}
    for service, image in mapping(evidence.run.get("images")).items():
        name, digest = mapping(image).get("name") or "built by Compose", str(mapping(image).get("id"))
        services.setdefault(f"{name} ({digest[:19]})", []).append(service)
    yield from (f"Image of {join_and(names)}: {image}" for image, names in services.items())
    tested, options = mapping(evidence.run.get("tested")), evidence.options
    facts = {
        "Version": tested.get("version"),
        "Commit": tested.get("commit"),
        "Settings": ", ".join(map(str, listing(options.get("param")))),
        "Seconds added to each fsync": options.get("sync-delay"),
        "Clients' timeout in seconds": options.get("call-timeout"),
        "Environment": evidence.run.get("engine"),
    }
    yield from (f"{label}: {value}" for label, value in facts.items() if value)


def _steps(anomaly: StoredAnomaly, evidence: Evidence) -> Iterator[str]:
    """Yields what the run did until the anomaly, and what a reader needs to know about its faults."""
    failed_ns = whole(anomaly.details.get(triggers.FAILED_BY)) or evidence.end_ns
    faults = [fault for fault in evidence.during(0, failed_ns) if victims(fault)]
    related = listing(anomaly.details.get(triggers.CANDIDATES))
    likeliest = sorted(faults, key=lambda fault: (fault.id not in related, -fault.from_ns))[:MAX_FAULTS]
    steps = [f"Start {join_and(evidence.nodes or ['the system'])} without any data.", *_load(evidence)]
    timed = [(fault.onset().latest, _fault_step(fault, evidence)) for fault in faults if fault in likeliest]
    steps += [step for _, step in sorted([*timed, *_pause_steps(likeliest, evidence)])]
    if anomaly.key is not None:
        steps.append("Read the keys again, and compare the results with the earlier responses.")
    yield "\n".join(f"{position}. {escape(step)}" for position, step in enumerate(steps, start=1))
    omitted = len(faults) - len(likeliest)
    others = f" It had {plural(omitted, 'other fault')} before the failure." if omitted else ""
    yield f"The times and the nodes are those of one failing run.{others}"
    if any(Effect.LOSES_UNSYNCED_DATA in fault.effects for fault in likeliest):
        yield _POWER_FAILURE


def _load(evidence: Evidence) -> Iterator[str]:
    if not evidence.operations:
        return
    kinds = sorted({"delete" if is_delete(op) else op.f for op in evidence.operations})
    nodes = sorted({op.node for op in evidence.operations if op.node}) or ["it"]
    rate = f", about {evidence.options['rate']:g} per second" if number(evidence.options.get("rate")) else ""
    loads = [number(mapping(event.value).get("per_second")) or 0 for event in evidence.nemesis if event.f == LOAD]
    if rate and max(loads, default=0) > evidence.options["rate"]:
        rate += f" and at times {max(loads):g}"
    requests = ", ".join("compare-and-set" if kind == "cas" else kind for kind in kinds)
    yield f"Keep sending requests ({requests}) to {join_and(nodes)}{rate}, and record the responses."


def _pause_steps(faults: Sequence[Fault], evidence: Evidence) -> Iterator[tuple[int, str]]:
    """Yields each pause of the load in which one of these faults began or ended, with its time."""
    for from_ns, until_ns in load_pauses(evidence.nemesis):
        if any(from_ns <= time <= until_ns for each in faults for time in (each.from_ns, each.until_ns)):
            end = format_time(until_ns) if until_ns < evidence.end_ns else "the faults have ended"
            yield from_ns, f"At {format_time(from_ns)}, pause the requests until {end}."


def _fault_step(fault: Fault, evidence: Evidence) -> str:
    nodes = victims(fault)
    leaders = [each.node for each in last_leaders(fault.requested_ns, evidence)]
    requests = [event for event in fault.recorded if event.type is EventType.INVOKE]  # to inject it, and to heal it
    lasted = format_duration(requests[1].time - fault.onset().latest) if len(requests) > 1 else "a moment"
    who = join_and(nodes) + trigger_event(fault, nodes[0], evidence)
    if Effect.LOSES_UNSYNCED_DATA in fault.effects:
        action = f"cut the power of {who}, and restore it after {lasted}"
    elif fault.effects == {Effect.STOPS_PROCESS}:
        how = f"{'it' if len(nodes) == 1 else 'they'} {crash_verb(fault, nodes)}"
        action = f"stop {who} ({how}), and restart after {lasted}"
    elif fault.effects == {Effect.PAUSES_PROCESS}:
        action = f"freeze {who}, as with SIGSTOP, for {lasted}"
    else:
        verb = "block network traffic" if Effect.CUTS_LINKS in fault.effects else f"inject a {fault.noun}"
        action = f"{verb} for {lasted} ({nodes[0]} {fault_event(fault, nodes[0], evidence).text})"
    leader = f"while {leaders[-1]} is the leader, " if leaders else ""
    return f"At {format_time(fault.onset().latest)}, {leader}{action}."


def _guarantee(anomaly: StoredAnomaly, evidence: Evidence) -> Iterator[str]:
    modes = sorted({op.invoke.read for op in evidence.operations_at(anomaly.operations) if op.invoke.read})
    assumption = f" The test takes these reads to be {join_and(modes)}." if modes else ""
    yield escape(f'The check that failed is "{anomaly.checker}".{assumption}')


def _observed(found: Headline, anomaly: StoredAnomaly, has_explanation: bool) -> Iterator[str]:
    yield escape(found.sentence)
    if anomaly.key is not None:
        yield escape(f"A process is one client, and {anomaly.key} is one of the test's keys.")
    yield _bullets(f"At {event.when}, {event.subject} {event.predicate}" for event in found.events)
    if has_explanation:
        yield escape(f"{found.cause_text}.")
    yield from (escape(f"{caveat}.") for caveat in (*found.caveats, *found.limitations))


def _logs(found: Headline, anomaly: StoredAnomaly, logs: Mapping[str, str]) -> Iterator[str]:
    """Yields the lines that the cause refers to, and the last lines of a server that exited."""
    quoted: dict[str, list[str]] = {}
    cited = {(claim.node, claim.log_line) for claim in (*found.cause, *found.events) if claim.node and claim.log_line}
    for node, line in sorted(cited):
        quoted.setdefault(node, []).extend(logs.get(node, "").split("\n")[line - 1 : line])
    last_lines = [str(line) for line in listing(anomaly.details.get("log"))[-MAX_LOG_LINES:]]
    error = str(anomaly.details.get("error"))
    last_lines = [*dropwhile(lambda line: error not in line, last_lines)] or last_lines
    quoted.setdefault(str(anomaly.details.get("node")), []).extend([*last_lines, *found.frames])
    for node, lines in quoted.items():
        if any(lines):
            yield escape(f"From the log of {node}:")
            yield fenced("\n".join(plain(line, 400) for line in dict.fromkeys(lines)), "text")


def _reproduction(folder: RunFolder, evidence: Evidence) -> Iterator[str]:
    reproducer = folder.text_of(REPRODUCER)
    if not reproducer:
        return
    yield escape(f'The test\'s faults and its rate of failure are "{evidence.run.get("shrunk")}".')
    files = [f"{REPRODUCER}: the options and the faults, as below"]
    for option, content in _FILE_OPTIONS:
        value = evidence.options.get(option)
        is_bundled = option == "system" and ".py" not in str(value)
        if value and not is_bundled:
            files += [f"{portable_path(Path(str(name)))}: {content}" for name in listing(value) or [value]]
    yield escape(f"It needs raftstorm {evidence.run.get('version')} or later, and these files from the reporter:")
    yield _bullets(files)
    yield f"Copy {REPRODUCER} to the folder from which those paths start, and run this there:"
    yield fenced(f"raftstorm run {REPRODUCER}", "sh")
    yield "The command exits with 1 if the test fails, and with 0 if it passes. Add `--runs 5` to repeat it."
    if "_when = " in reproducer:
        yield "`begin_when` and `end_when` make a fault wait, as for a number of writes, so the real times are later."
    yield from (f"<details><summary>{REPRODUCER}</summary>", fenced(reproducer.strip(), "toml"), "</details>")


# Markdown


def _section(title: str, blocks: Iterable[str]) -> list[str]:
    content = [block for block in blocks if block]
    return [f"## {title}", *content] if content else []


def _bullets(items: Iterable[str]) -> str:
    return "\n".join(f"- {escape(item)}" for item in items)


def escape(text: str) -> str:
    """Makes text from the system under test safe to embed in one line of Markdown."""
    return _MARKUP.sub(r"\\\g<0>", " ".join(text.split()))


def fenced(text: str, language: str) -> str:
    """Returns a code block that nothing in the text can end."""
    text, fence = for_terminal(text), "```"
    while fence in text:
        fence += "`"
    return f"{fence}{language}\n{text}\n{fence}"


def encode(blocks: Sequence[str]) -> bytes:
    return encodable(for_terminal("\n\n".join(blocks)) + "\n").encode()
