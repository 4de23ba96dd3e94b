"""Writes a failing run as a bug report in Markdown, for a maintainer who has never heard of raftstorm.

The text goes beside a reproducer and into the issue of a night. Only the former quotes the user's code and settings,
which may have passwords. Whatever a server or a user wrote is in a code span or block, wherever it could be taken
for markup: GitHub makes mentions and links even of escaped text.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from itertools import groupby
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from raftstorm.checkers.cluster.fault_intervals import FORCED, PRECISE_NS
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.events import FINAL_RESTART, LOAD, EventType
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.formatting.operation_text import is_delete
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import HistoryError, Operation
from raftstorm.checkers.liveness.recovery_time import load_pauses
from raftstorm.checkers.operations.operation import REJECTIONS
from raftstorm.checkers.raft.catalog import INVARIANTS
from raftstorm.checkers.raft.scenario_log import Ending, Play, up_to_violation
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.cause.account import fault_event, trigger_event
from raftstorm.results.analysis.cause.disruptions import crash_verb, last_leaders, victims
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import describe_operation, format_duration, format_time
from raftstorm.results.analysis.cause.log_excerpt import log_excerpt
from raftstorm.results.analysis.cause.verdict_json import find_causes
from raftstorm.results.analysis.failure_signature import Failure, Harm, harm_of
from raftstorm.results.analysis.same_failure import examples_of, limit_of
from raftstorm.results.analysis.sent_requests import describe_forms, forms_of, request_lines, with_forms_text
from raftstorm.results.analysis.transcript import (
    PROGRAM,
    Line,
    Standalone,
    standalone_of,
    stored_transcript,
)
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.files import unchecked_logs
from raftstorm.results.nightly.artifacts import REPRODUCER, portable_path
from raftstorm.results.storage.claims import Cause, Claim
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask_settings
from raftstorm.results.storage.sanitize import encodable, for_terminal
from raftstorm.results.storage.store import BUG_REPORT, PRIVATE_PART, SOURCES, STACKS, RunFolder, write_atomically
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict
from raftstorm.results.storage.untrusted_values import listing, mapping, number, plain, whole
from raftstorm.results.views.contained import contained
from raftstorm.results.views.headline import Headline, headline

MAX_FAULTS: Final = 6
MAX_ERRORS: Final = 5
MAX_SECTION_CHARACTERS: Final = 12_000
"""GitHub refuses an issue of more than 65,536 characters."""
_MARKUP: Final = re.compile(r"[\\`*_\[\]<>#~&$@=]|://|www\.|\bGH-\d|:\w+:", re.IGNORECASE)
_FILE_OPTIONS: Final = (
    ("compose", "the services"),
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
    blocks: list[str] = []
    with contained("this bug report", lambda line: blocks.append(escape(line))):
        blocks += report_blocks(folder, failure)
        if blocks and (sources := json.loads(folder.text_of(SOURCES) or "{}")):
            blocks += [PRIVATE_PART, *_section("Servers", _limited(_servers(sources)))]
            if not folder.info().operations_in_turn:
                blocks += _section("Requests", _requests(failure.workload, sources))
    if blocks:
        write_atomically(folder.path / BUG_REPORT, encode(blocks))
    (folder.path / SOURCES).unlink(missing_ok=True)


def stored_bug_report(run: Path | None) -> str:
    return RunFolder(run).public_bug_report() if run else ""


def report_blocks(folder: RunFolder, failure: Failure, used_forms: tuple[str, ...] = ()) -> list[str]:
    """Returns a title and the paragraphs of a report, or nothing if the run lacks this failure. Raises StoreError."""
    verdict = folder.stored_verdict()
    position = next(iter(examples_of(replace(failure, forms=failure.forms or used_forms), verdict)), None)
    if position is None:
        return []
    evidence = read_evidence(folder)
    plays = up_to_violation(verdict.scenarios) if evidence.info.options.get("scenario") else []
    verdict = explained_alone(verdict, position, evidence)
    anomaly, found = verdict.anomalies[0], headline(verdict, 0, verdict.causes)
    system = evidence.info.system.get("name") or evidence.info.options.get("system")
    circumstance = triggers.narrowest(triggers.circumstances_of(anomaly))
    cause = verdict.causes[0] if verdict.causes else Cause(rule="", text="", claims=())
    circumstance = "" if circumstance == triggers.NO_FAULT else circumstance
    title = found.title + with_forms_text(failure.forms)
    has_stacks = any(folder.path.glob(f"nodes/*/{STACKS}"))
    stacks = f"The reporter has each server's threads and connections, in nodes/NAME/{STACKS}." if has_stacks else ""
    # Any other cause only repeats the events.
    is_informative = {Harm.WRONG_DATA: cause.is_known, Harm.CRASH: False}.get(harm_of(failure), True)
    lines = stored_transcript(folder, anomaly)
    steps = _scenario_steps(plays, anomaly, evidence) if plays else _steps(anomaly, evidence)
    return [
        "# " + escape(f"{system}: {title} {triggers.describe(circumstance) if circumstance else ''}"),
        "Found by raftstorm, a test tool that sends requests to a system, injects faults, and checks the responses.",
        *([escape(f"This may be by design. {limit.text}")] if (limit := limit_of(anomaly)) else []),
        *_section("Situation", [escape(play.purpose()) for play in plays if play.outcome is Ending.VIOLATED]),
        *_section("Setup", [_bullets(_setup(evidence))]),
        *_section("Steps", _script_steps(lines, evidence) if lines else steps),
        *_section("Expected behaviour", _expected(failure, verdict, evidence)),
        *_section("Observed behaviour", [*_observed(found, anomaly, is_informative), *_errors(anomaly, evidence)]),
        *_section("The last status of each node", [_bullets(_last_states(plays))]),
        *_section("What the clients sent", () if lines else _sent(failure, anomaly)),
        *_section("Logs", [*_limited(_logs(anomaly, cause, evidence)), stacks]),
        *_section("Reproducing it", _reproduction(folder, evidence)),
    ]


def read_evidence(folder: RunFolder) -> Evidence:
    try:
        logs = folder.logs() | unchecked_logs(folder.path)
        return Evidence.of(folder.history(), run=folder.info(), statuses=folder.statuses(), logs=logs)
    except HistoryError as error:
        raise StoreError(f"{folder.history_path} is damaged: {error}") from error


def explained_alone(verdict: StoredVerdict, position: int, evidence: Evidence) -> StoredVerdict:
    """Returns a verdict with just one anomaly and its cause. A stored cause is worded only for its first anomaly."""
    alone = StoredVerdict(verdict.verdict, anomalies=[verdict.anomalies[position]], checkers=verdict.checkers)
    causes = [cause for cause in verdict.causes if cause.anomalies[:1] == (position,)] or find_causes(alone, evidence)
    return replace(alone, cause=replace(causes[0], anomalies=(0,))) if causes else alone


def _setup(evidence: Evidence) -> Iterator[str]:
    services: dict[str, list[str]] = {}
    for service, image in evidence.info.images.items():
        name, digest = mapping(image).get("name") or "built by Compose", str(mapping(image).get("id"))
        services.setdefault(f"{name} ({digest[:19]})", []).append(service)
    yield from (f"Image of {join_and(names)}: {image}" for image, names in services.items())
    tested, options = evidence.info.tested, evidence.info.options
    settings = [str(each) for each in listing(options.get("param")) if str(each).partition("=")[2]]
    facts = {
        "Version": tested.get("version"),
        "Commit": tested.get("commit"),
        "Settings": ", ".join(map(mask_settings, settings)),
        "Seconds added to each fsync": options.get("sync-delay"),
        "Clients' timeout in seconds": options.get("call-timeout"),
        "Environment": evidence.info.engine,
    }
    yield from (f"{label}: {value}" for label, value in facts.items() if value)


def _servers(setup: Mapping[str, Any]) -> Iterator[str]:
    """Yields each distinct command and configuration file, with the servers that have it."""
    users: dict[tuple[str, str], list[str]] = {}
    for name, server in mapping(setup.get("servers")).items():
        for title, text in {
            "The command": mapping(server).get("command"),
            **mapping(mapping(server).get("files")),
        }.items():
            if text:
                users.setdefault((title, str(text).strip()), []).append(name)
    for (title, text), names in users.items():
        yield f"{escape(f'{title} of {join_and(names)}:')}\n\n{fenced(text, 'text')}"


def _requests(workload: str, setup: Mapping[str, Any]) -> Iterator[str]:
    code = mapping(setup.get("code"))
    parts = [code.get(""), code[workload]] if workload and workload in code else code.values()
    if sources := dict.fromkeys(str(source) for part in parts for source in listing(part)):
        yield "The clients send their requests with this Python code:"
        yield fenced("\n\n".join(_limited(sources)), "python")


def _failed_ns(anomaly: StoredAnomaly, evidence: Evidence) -> int:
    return whole(anomaly.details.get(triggers.FAILED_BY)) or evidence.end_ns


def _acted_ns(fault: Fault) -> int:
    return fault.onset().latest if fault.effects else fault.onset().earliest


def _steps(anomaly: StoredAnomaly, evidence: Evidence) -> Iterator[str]:
    """Yields what the run did until the anomaly, and what a reader needs to know about its faults."""
    failed_ns = _failed_ns(anomaly, evidence)
    # A fault that was confirmed only later counts if it may have caused the failure by taking effect just before it.
    faults = [
        fault for fault in evidence.during(0, failed_ns) if victims(fault) and fault.onset().earliest <= failed_ns
    ]
    # A maintenance operation is confirmed only when it ends, but it acts all along.
    faults = [fault for fault in faults if _acted_ns(fault) <= failed_ns + PRECISE_NS] or faults
    related = listing(anomaly.details.get(triggers.CANDIDATES))
    ranked = sorted(faults, key=lambda fault: (fault.id not in related, -fault.from_ns))
    each_kind = {fault.kind: fault for fault in reversed(ranked)}  # the reproducer may need any of them
    likeliest = [fault for at, fault in enumerate(ranked) if at < MAX_FAULTS or each_kind[fault.kind] is fault]
    steps = [f"Start {join_and(evidence.nodes or ['the system'])} without any data.", *_load(evidence)]
    timed = [(_acted_ns(fault), _fault_step(fault, failed_ns, evidence)) for fault in faults if fault in likeliest]
    steps += [step for _, step in sorted([*timed, *_pause_steps(likeliest, evidence)])]
    if operations := evidence.operations_at(anomaly.operations):
        last = max(operations, key=lambda op: op.done_ns)
        request = f"{describe_operation(last)} through {last.node or 'any node'}"
        steps.append(f"At {format_time(last.done_ns)}, compare the {request} with the earlier responses.")
    elif "site" in anomaly.details:
        steps.append(f"At {format_time(failed_ns)}, {anomaly.details.get('node')} fails.")
    yield "\n".join(f"{position}. {escape(step)}" for position, step in enumerate(steps, start=1))
    omitted = len(faults) - len(likeliest)
    others = f" It had {plural(omitted, 'other fault')} before the failure." if omitted else ""
    yield f"The times and the nodes are those of one failing run.{others}"
    if any(Effect.LOSES_UNSYNCED_DATA in fault.effects for fault in likeliest):
        yield _POWER_FAILURE


def _scenario_steps(plays: Sequence[Play], anomaly: StoredAnomaly, evidence: Evidence) -> Iterator[str]:
    steps = [f"Start {join_and(evidence.nodes)} without any data."]
    before = plays[:-1] if plays[-1].outcome is Ending.VIOLATED else ()  # their steps would crowd out its own
    played, failed_ns = [step for play in plays[len(before) :] for step in play.steps], _failed_ns(anomaly, evidence)
    marked = (at + 1 for at, step in enumerate(played) if step.is_violation)
    shown = played[: next(marked, sum(step.time < failed_ns for step in played) + 1)]
    steps += [
        f"{format_time(each.time)}{', VIOLATION' * each.is_violation}: {each.text.rstrip('.')}." for each in shown
    ]
    if failed_ns > plays[-1].end:
        steps += _load(evidence)
        steps += ["Restart all nodes."] if FINAL_RESTART in triggers.circumstances_of(anomaly) else []
    yield "\n".join(_limited(f"{position}. {escape(step)}" for position, step in enumerate(steps, start=1)))
    earlier = f"played {join_and([play.name for play in before])}" if before else "a few elections and writes"
    yield escape(
        "Each time says when the nodes' reports had confirmed that step. The times and the nodes are those of one run, "
        f"which had {earlier} before these steps, and failed at {format_time(failed_ns)}."
    )
    if any(Effect.LOSES_UNSYNCED_DATA in fault.effects for fault in evidence.during(0, plays[-1].end)):
        yield _POWER_FAILURE


def _last_states(plays: Sequence[Play]) -> Iterator[str]:
    """Yields what each node had reported when a scenario was violated."""
    marked = [step for play in plays[-1:] for step in play.steps if step.is_violation]
    states = marked[0].nodes if marked else {}
    for node, state in states.items():
        if state is None:
            yield f"{node} had reported nothing."
            continue
        facts = [f"commit index {state.commit}"]
        if state.last_index is not None:
            facts.append(f"a log up to index {state.last_index}")
        if state.snapshot_index:
            facts.append(f"a snapshot up to index {state.snapshot_index}")
        yield f"{node} was {state.role or 'a member'} in term {state.term}, with {join_and(facts)}."


def _script_steps(lines: Sequence[Line], evidence: Evidence) -> Iterator[str]:
    """Yields the set-up, and a table with a column for each session."""
    given, nodes = standalone_of(evidence.info) or Standalone(), {line.session: line.node for line in lines}
    ending = ";" if given.session else ""  # as the clients of SQL servers need
    setup = [line for line in lines if line.is_setup]
    if any(line.wrong or line.session != "A" for line in setup):
        setup = []
    if requests := [*given.setup, *(line.request.text for line in setup)]:
        names = [line.name for line in setup if line.name]
        yield escape(f"Prepare the server{f' (this includes {join_and(names)})' if names else ''}:")
        yield fenced("\n".join(_limited(each + ending for each in requests)), "text")
    if given.session:
        yield f"Open {plural(len(nodes), 'session')}, and begin each with:"
        yield fenced("\n".join(each + ending for each in given.session), "text")
    pace = "" if len(nodes) > 1 else ", and pause only where it says so"
    yield f"Send these requests from top to bottom{pace}. Each is followed by its response."
    yield from _table(lines[len(setup) :], nodes, ending, evidence)


def _table(lines: Sequence[Line], nodes: Mapping[str, str], ending: str, evidence: Evidence) -> Iterator[str]:
    cells = [cell for line in lines for cell in _cells(line, lines, ending)]
    faults = [fault for fault in evidence.during(0, evidence.end_ns) if victims(fault)]
    for fault in faults:
        since_ns = max((time for time, _, _ in cells if time < fault.from_ns), default=0)
        step = _fault_step(fault, evidence.end_ns, evidence, f"After {format_duration(fault.from_ns - since_ns)}")
        cells.append((fault.from_ns, "A", f"**{escape(step)}**"))
    titles = [f"Session {name}" + (f" on {node}" if len(evidence.nodes) > 1 else "") for name, node in nodes.items()]
    rows = [["", *map(escape, titles)], ["---"] * (len(nodes) + 1)]
    for position, (_, session, text) in enumerate(sorted(cells), start=1):
        rows.append([str(position), *(text if name == session else "" for name in nodes)])
    yield "\n".join(_limited("| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in rows))
    if any(Effect.LOSES_UNSYNCED_DATA in fault.effects for fault in faults):
        yield _POWER_FAILURE


def _cells(line: Line, lines: Sequence[Line], ending: str) -> Iterator[tuple[int, str, str]]:
    """Yields the time, the session and the text of a request, and separately those of a response that came late."""
    request = line.request
    before = [*filter(None, [line.name, line.pause_s and f"{line.pause_s * 1000:.0f} ms later"])]
    sent = "".join(f"{escape(str(each))}: " for each in before) + code_span(request.text + ending)
    response = "no response" if request.response is None else f"→ {code_span(request.response)}"
    response += f" **✗ {escape(line.wrong)}**" if line.wrong else ""
    if any(request.time < other.request.time < (request.response_time or 0) for other in lines):
        yield request.time, line.session, f"{sent} *waits*"
        yield request.response_time or 0, line.session, f"*returns* {response}"
    else:
        yield request.time, line.session, f"{sent} {response}"


def _load(evidence: Evidence) -> Iterator[str]:
    cold_data = mapping(evidence.info.content.get("cold_data"))
    if counts := listing(cold_data.get("first") or cold_data.get("counts")):
        part, entries = plain(mapping(counts[0]).get("part"), 80), whole(mapping(counts[0]).get("expected")) or 0
        yield f"Load cold data, which the requests will not touch, such as {entries:,} entries or more into {part}."
    if not evidence.operations:
        return
    kinds = sorted({"delete" if is_delete(op) else op.f for op in evidence.operations})
    nodes = sorted({op.node for op in evidence.operations if op.node}) or ["it"]
    rate = f", about {evidence.info.options['rate']:g} per second" if number(evidence.info.options.get("rate")) else ""
    loads = [number(mapping(event.value).get("per_second")) or 0 for event in evidence.nemesis if event.f == LOAD]
    if rate and max(loads, default=0) > evidence.info.options["rate"]:
        rate += f" and at times {max(loads):g}"
    requests = ", ".join("compare-and-set" if kind == "cas" else kind for kind in kinds)
    yield f"Keep sending requests ({requests}) to {join_and(nodes)}{rate}, and record the responses."


def _pause_steps(faults: Sequence[Fault], evidence: Evidence) -> Iterator[tuple[int, str]]:
    """Yields each pause of the load in which one of these faults began or ended, with its time."""
    for from_ns, until_ns in load_pauses(evidence.nemesis):
        if any(from_ns <= time <= until_ns for each in faults for time in (each.from_ns, each.until_ns)):
            end = format_time(until_ns) if until_ns < evidence.end_ns else "the faults have ended"
            yield from_ns, f"At {format_time(from_ns)}, pause the requests until {end}."


def _fault_step(fault: Fault, failed_ns: int, evidence: Evidence, when: str = "") -> str:
    nodes = victims(fault)
    leaders = [each.node for each in last_leaders(fault.requested_ns, evidence)]
    requests = [event for event in fault.recorded if event.type is EventType.INVOKE]  # to inject it, and to heal it
    lasted = format_duration(requests[1].time - fault.onset().latest) if len(requests) > 1 else "a moment"
    who = join_and(nodes) + trigger_event(fault, nodes[0], evidence)
    if Effect.LOSES_UNSYNCED_DATA in fault.effects:
        action = f"cut the power of {who}, and restore it after {lasted}"
    elif fault.effects == {Effect.STOPS_PROCESS}:
        how = f"{'it' if len(nodes) == 1 else 'they'} {crash_verb(fault, nodes)}"
        is_kill = all("pid" in report and FORCED not in report for report in map(fault.evidence_on, nodes))
        action = (f"kill {who} with SIGKILL" if is_kill else f"stop {who} ({how})") + f", and restart after {lasted}"
    elif fault.effects == {Effect.PAUSES_PROCESS}:
        action = f"freeze {who}, as with SIGSTOP, for {lasted}"
    else:
        verb = "block network traffic" if Effect.CUTS_LINKS in fault.effects else f"inject the {fault.noun}"
        action = f"{verb} ({nodes[0]} {fault_event(fault, nodes[0], evidence).text})"
    leader = f"while {leaders[-1]} is the leader, " if leaders and len(evidence.nodes) > 1 else ""
    when = when or f"At {format_time(min(_acted_ns(fault), failed_ns))}"
    return f"{when}, {leader}{action}."


def _expected(failure: Failure, verdict: StoredVerdict, evidence: Evidence) -> Iterator[str]:
    anomaly = verdict.anomalies[0]
    if failure.kind == failure.checker:  # the user's own check
        promises = [result.details.get("promise") for result in verdict.checkers if result.checker == anomaly.checker]
        yield escape(f'The test\'s own check "{anomaly.checker}" finds nothing. {next(filter(None, promises), "")}')
        return
    if failure.is_invariant and (invariant := INVARIANTS.get(failure.rule)):
        yield escape(f"{invariant.title}: {invariant.text} ({invariant.source}).")
        return
    levels = [result.details.get("promised") for result in verdict.checkers if result.checker == anomaly.checker]
    if anomaly.details.get("nodes") and any(levels):
        yield escape(
            f"At the isolation level {levels[0]}, committed transactions cannot have all these results. The server "
            "must abort a transaction, or a read must return another value."
        )
    elif failure.is_only_logged:
        yield "The server logs no line that the test counts as a failure."
    else:
        yield _EXPECTED[harm_of(failure)]
    modes = sorted({op.invoke.read for op in evidence.operations_at(anomaly.operations) if op.invoke.read})
    assumption = f" The test takes these reads to be {join_and(modes)}." if modes else ""
    yield escape(f'The check that failed is "{anomaly.checker}".{assumption}')


def _observed(found: Headline, anomaly: StoredAnomaly, has_explanation: bool) -> Iterator[str]:
    is_foreign = anomaly.details.get("error") or anomaly.kind == anomaly.checker
    yield f"{escape(found.title + found.amount)}: {code_span(found.text) if is_foreign else escape(found.text)}"
    if anomaly.key is not None:
        yield escape(f"A process is one client, and {anomaly.key} is one of the test's keys.")
    yield "\n".join(f"- At {event.when}, {escape(event.subject)} {_predicate(event)}" for event in found.events)
    if has_explanation and (texts := [*filter(None, (found.cause_text, found.context_text))]):
        yield escape(f"The run also shows this: {'. '.join(texts)}.")
    yield from (escape(f"{caveat}.") for caveat in (*found.caveats, *found.limitations))


def _sent(failure: Failure, anomaly: StoredAnomaly) -> Iterator[str]:
    if forms := forms_of(anomaly):
        yield escape(f"The test has equivalent forms of each operation, and these used {describe_forms(forms)}.")
    if failure.forms:
        yield escape(f"The failure did not recur without {describe_forms(failure.forms)}.")
    if lines := request_lines(anomaly):
        yield fenced("\n".join(_limited(lines)), "text")


def _predicate(event: Claim) -> str:
    return escape(event.text) if event.predicate == event.text else f"logged: {code_span(event.text)}"


def _errors(anomaly: StoredAnomaly, evidence: Evidence) -> Iterator[str]:
    """Yields the commonest errors until the failure. Those that differ only in numbers count as one."""
    until_ns = whole(anomaly.details.get("until")) or _failed_ns(anomaly, evidence)
    alike: dict[str, list[tuple[Operation, str]]] = {}
    for op in evidence.operations:
        if op.completion and op.completion.error not in (None, "", *REJECTIONS) and op.invoke.time <= until_ns:
            error = plain(op.completion.error, 300)
            alike.setdefault(re.sub(r"\d+", "", error), []).append((op, error))
    items = []
    for group in sorted(alike.values(), key=len, reverse=True)[:MAX_ERRORS]:
        (first, error), nodes = group[0], join_and(sorted({op.node or "the system" for op, _ in group}))
        where = f"{plural(len(group), 'request')} to {nodes}, first at {format_time(first.done_ns)}"
        items.append(f"- {code_span(error)}: {escape(where)}")
    if items:
        yield from ("The commonest errors of the requests that were sent until then:", "\n".join(items))


def _logs(anomaly: StoredAnomaly, cause: Cause, evidence: Evidence) -> Iterator[str]:
    quoted: dict[str, list[str]] = {}
    # A night's copy of a run may lack the logs.
    for line in log_excerpt(anomaly, cause, evidence) or cause.excerpt:
        quoted.setdefault(line.subject, []).append(f"{line.log_line}: {line.text}")
    if last_lines := listing(anomaly.details.get("log")):
        quoted.setdefault(str(anomaly.details.get("node")), [*map(str, last_lines)])
    if quoted and (base_ns := evidence.info.wall_base_ns):
        began = datetime.fromtimestamp(min(abs(base_ns) / 1e9, 2**33), UTC).time().isoformat("milliseconds")
        yield f"These lines name the key and value, or are unusual and near those events. 0 s is {began} UTC."
    for node in sorted(quoted, key=lambda node: node != anomaly.details.get("node")):
        text = "\n".join(plain(line.expandtabs(4), 600) for line in quoted[node])
        yield f"{escape(f'From the log of {node}:')}\n\n{fenced(text, 'text')}"


def _reproduction(folder: RunFolder, evidence: Evidence) -> Iterator[str]:
    reproducer = folder.text_of(REPRODUCER)
    if not reproducer:
        return
    if 0 < len(program := (standalone_of(evidence.info) or Standalone()).program) < MAX_SECTION_CHARACTERS:
        yield "This program needs only the driver. It exits with 1 if the bug shows, as it did in every check."
        yield from (f"<details><summary>{PROGRAM}</summary>", fenced(program.strip(), "python"), "</details>")
    if rate := evidence.info.failure_rate:
        yield escape(f"The test {rate}.")
    files = {REPRODUCER: ": the options and the faults, as below"}
    for option, content in _FILE_OPTIONS:
        value = evidence.info.options.get(option)
        is_bundled = option == "system" and ".py" not in str(value)
        if value and not is_bundled:
            names = (re.sub(r"(?<=\.py):\w+$", "", str(name)) for name in listing(value) or [value])
            files |= {str(portable_path(Path(name))): f": {content}" for name in names}
    recorded = evidence.info.setup.get("files")
    for name in map(str, listing(recorded)):
        files.setdefault(name, ": a directory that is built or mounted" if name.endswith("/") else "")
    yield escape(f"It needs raftstorm {evidence.info.version} or later, and these files from the reporter:")
    yield "\n".join(f"- {code_span(name)}{content}" for name, content in files.items())
    if recorded is None:
        yield "It also needs whatever those files import, read, mount or build from, which this run did not record."
    # The comment repeats the steps in the search's shorthand.
    reproducer = mask_settings(re.sub(r"\A(?:#.*\n)+", "", reproducer))
    yield f"Copy {REPRODUCER} to the folder from which those paths start, and run this there:"
    yield fenced(f"raftstorm run {REPRODUCER}", "sh")
    yield "The command exits with 1 if the test fails, and with 0 if it passes. Add `--runs 5` to repeat it."
    if "[masked " in reproducer:
        yield "Give each masked parameter again, as `--param NAME=VALUE`."
    if "_when = " in reproducer:
        yield "`begin_when` and `end_when` make a fault wait, as for a number of writes, so the real times are later."
    yield from (f"<details><summary>{REPRODUCER}</summary>", fenced(reproducer.strip(), "toml"), "</details>")


# Markdown


def _section(title: str, blocks: Iterable[str]) -> list[str]:
    content = [block for block in blocks if block]
    return [f"## {title}", *content] if content else []


def _bullets(items: Iterable[str]) -> str:
    return "\n".join(f"- {escape(item)}" for item in items)


def _limited(blocks: Iterable[str]) -> Iterator[str]:
    total = 0
    for block in blocks:
        if (total := total + len(block)) > MAX_SECTION_CHARACTERS:
            yield "(The rest is omitted for its length.)"
            return
        yield block


def escape(text: str) -> str:
    """Makes any text safe to embed in one line of Markdown, by putting the words with markup in code spans."""
    parts = []
    for has_markup, words in groupby(text.split(), key=lambda word: bool(_MARKUP.search(word))):
        part = " ".join(words)
        if has_markup:
            code = part.rstrip(",;.:")  # punctuation belongs to the sentence
            part = code_span(code) + part.removeprefix(code)
        parts.append(part)
    return " ".join(parts)


def code_span(text: str) -> str:
    ticks, padding = _longer_fence(text), " " if "`" in text else ""
    return f"{ticks}{padding}{' '.join(text.split()) or ' '}{padding}{ticks}"


def fenced(text: str, language: str) -> str:
    """Returns a code block that nothing in the text can end."""
    fence = _longer_fence(f"`` {text}")
    return f"{fence}{language}\n{for_terminal(text.expandtabs(4))}\n{fence}"


def _longer_fence(text: str) -> str:
    return "`" * (1 + max(map(len, re.findall("`+", text)), default=0))


def encode(blocks: Sequence[str]) -> bytes:
    return encodable(for_terminal("\n\n".join(blocks)) + "\n").encode()
