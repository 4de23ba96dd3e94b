"""Checks each statement of a verdict against the history, the status polls, the exits and the logs.

It reads the printed words as well as their fields, because the words are what users believe. A kind of claim that no
check knows is a problem too: add a check here when you add a sentence.

Only a certain contradiction counts, so that a slow machine cannot cause one. A request must lie wholly inside a period.
A poll records only its response, so it takes two to show that a node was running. A log line has the uncertainty of its
timestamp.

    python -m tests.audit.auditor RUN...
"""

import json
import re
import sys
from collections import Counter
from math import inf

from tests.audit.contradictions import contradictions
from tests.audit.records import Records, S
from tests.audit.witnesses import check_witnesses

NUMBER = r"(\d+(?:\.\d+)?) (ms|s)\b"
TIME = re.compile(
    r"\b(?:[Aa]t|since|by|until|least|between|and|from|to) (\d+\.\d+) s\b(?! (?:before|after|earlier|later))"
)
DELAY = re.compile(rf"{NUMBER} (?:before|after|earlier|later)\b")
LENGTH = re.compile(rf"\b(?:after|for) {NUMBER}")
QUOTATION = re.compile(r'on logging ".*"|(?:logg(?:ed|ing)|exited): .*|\(\D.*?: .*\)')
POLL_NS = 2 * S
MAX_REPORTED_CRASHES = 10
MAX_TRACEBACK_LINES = 400


def audit(directory, verdict=None):
    """Returns a description of each false statement in a run's verdict."""
    run = Records(directory)
    verdict = verdict or json.loads((run.directory / "verdict.json").read_text())
    problems = [*check_summary(verdict, run), *check_stops(verdict, run), *check_witnesses(verdict, run)]
    problems += contradictions(verdict)
    for anomaly in verdict.get("anomalies", ()):
        problems += [f"{anomaly['text']!r}: {problem}" for problem in check_anomaly(anomaly, run)]
    checker_texts = {" ".join(anomaly["text"].split())[:100] for anomaly in verdict.get("anomalies", ())}
    for cause in filter(None, [verdict.get("cause"), *verdict.get("other_causes", ())]):
        for claim in (*cause["claims"], *cause.get("account", ())):
            if " ".join(claim["text"].split())[:100] not in checker_texts:
                problems += [f"{claim['text']!r}: {problem}" for problem in check_claim(claim, cause, run)]
    return problems


def check_claim(claim, cause, run):
    fact = claim.get("fact", "")
    if fact not in FACTS:
        yield f"the auditor cannot check the fact {fact!r}"
        return
    if "the analysis failed" in claim["text"]:
        yield "the analysis raised an exception"
    if claim.get("fault") and claim["fault"] not in run.faults:
        yield "there is no such fault"
    elif "operation" in claim and claim["operation"] not in run.requests:
        yield "there is no such operation"
    else:
        yield from FACTS[fact](claim, run)
        yield from check_operation(claim, run) if "operation" in claim else ()
        yield from check_log_line(claim, run) if "log_line" in claim else ()
        yield from check_numbers(claim, cause, run)


# Times and durations


def rounds_to(nanoseconds, number, unit="s"):
    scale = S if unit == "s" else S // 1000
    decimals = len(number.partition(".")[2])
    # A duration below 1 ms is printed as 1 ms.
    return abs(nanoseconds - float(number) * scale) <= scale / 10**decimals * (1 if unit == "ms" else 0.51)


def own_words(claim):
    if claim.get("log_line") and not claim.get("fact") and not re.search(r"logg(?:ed|ing): ", claim["text"]):
        return ""
    return QUOTATION.sub("", claim["text"])


def own_times(claim, run):
    times = [claim[name] for name in ("time", "by", "until") if name in claim]
    is_fault = claim.get("fact") in ("fault", "cut-off")
    return times + (run.faults[claim.get("fault")].times if is_fault and claim.get("fault") in run.faults else [])


def named_times(cause, run):
    """Returns the times that a cause prints, and that of the wrong result."""
    named = [each["until"] for each in cause.get("account", ()) if each.get("fact") == "failure" and "until" in each]
    for claim in cause["claims"]:
        printed = TIME.findall(own_words(claim))
        named += [time for time in own_times(claim, run) if any(rounds_to(time, each) for each in printed)]
    return named


def check_numbers(claim, cause, run):
    words, own = own_words(claim), own_times(claim, run)
    for number in TIME.findall(words):
        if not any(rounds_to(time, number) for time in own):
            yield f"{number} s is not the time of its evidence"
    for delay in DELAY.finditer(words):
        if words[: delay.start()].endswith(" at "):  # "at 2.4 s after 795 ms"
            continue
        named = named_times(cause, run) + ([] if claim in cause["claims"] else _event_times(cause))
        if not any(rounds_to(abs(one - other), *delay.groups()) for one in own for other in named):
            yield f"{delay[0]} is not the difference of two times that the sentence names"
    for length in LENGTH.findall(words):
        if not rounds_to(claim.get("until", 0) - claim.get("time", 0), *length):
            yield f"it did not last {' '.join(length)}"
    if " responded until then" in words:
        then = [each.get("by", each["time"]) for each in cause["claims"] if each.get("fault")]
        if not any(claim["time"] - time < POLL_NS for time in then):
            yield f"it still responded at {claim['time'] / S:.1f} s"


def _event_times(cause):
    return [each[name] for each in cause["account"] for name in ("time", "until") if name in each]


# Operations


OUTCOMES = {
    r"\b(?:acknowledged|served|returned \S+|showed it)\b": "ok",
    r"(?<!other )\brefused\b": "fail",
    r"no definite response|left unanswered": "info",
}


def check_operation(claim, run):
    request, words = run.requests[claim["operation"]], own_words(claim)
    if (claim.get("time"), claim.get("node", request.node)) != (request.sent, request.node):
        yield f"the operation was sent at {request.sent / S:.3f} s, and went to {request.node}"
    if request.response and claim["until"] != request.done:
        yield f"the operation ended at {request.done / S:.3f} s"
    for pattern, outcome in OUTCOMES.items():
        if re.search(pattern, words) and request.outcome != outcome:
            yield f"the outcome was {request.outcome}"
    if (count := re.match(r"returned ([\d,]+) elements? to", words)) and int(count[1].replace(",", "")) != len(
        request.response["value"]
    ):
        yield f"it returned {len(request.response['value'])} elements"
    if "had been deleted" in words and (request.call["f"], request.call.get("value")) != ("write", None):
        yield "the operation is no delete"


def check_count(claim, run):
    """The reads that count as stale depend on the checkers, so only the losses of sets are counted exactly."""
    in_period = [each for each in run.served(claim.get("node")) if claim["time"] <= each.done <= claim["until"]]
    is_read = claim["fact"] == "stale-reads"
    candidates = [each for each in in_period if (each.call["f"] == "read") == is_read]
    if not is_read:
        last_reads = {each.call.get("key"): each.response["value"] for each in run.served() if each.call["f"] == "read"}
        candidates = [each for each in candidates if not _has(last_reads.get(each.call.get("key")), each.call["value"])]
    if claim["count"] > len(candidates):
        yield f"at most {len(candidates)} operations qualify"


def _has(elements, element):
    return isinstance(elements, list) and element in elements


def check_hypothesis(claim, run):
    outcome = run.requests[claim["operation"]].outcome
    if (outcome == "fail") != (claim["fact"] == "refused-but-applied"):
        yield f"the outcome was {outcome}"


# Faults


EFFECTS = {
    "lost power": "loses-unsynced-data",
    r"(?:was|were) (?:stopped|killed|shut down)": "stops-process",
    "was paused": "pauses-process",
    r"was cut off from (?!clients)|could not (?:send|receive)": "cuts-links",
    "had packets": "impairs-links",
    "had its clock": "skews-clock",
}
HALTED = re.compile(r"lost power|(?:was|were) (?:stopped|killed|paused)")


def check_fault(claim, run):
    fault, words = run.faults.get(claim.get("fault")), own_words(claim)
    if fault is None or not fault.is_confirmed:
        yield "the fault was never confirmed"
        return
    earliest, latest = claim["time"], claim.get("by", claim["time"])
    if not fault.requested <= earliest <= latest <= fault.confirmed:
        yield "it is not dated between its request and its confirmation"
    nodes = [claim["node"]] if "node" in claim else [node for node in fault.nodes if node in words]
    if not {*nodes, *claim.get("others", ())} <= fault.nodes:
        yield f"it hit {sorted(fault.nodes)}"
    declared = fault.result.get("effects")
    for pattern, effect in EFFECTS.items():
        if re.search(pattern, words) and declared is not None and effect not in declared:
            yield f"its effects are {declared}"
    if "for the rest of the run" in words and fault.healing < inf:
        yield f"it was healed from {fault.healing / S:.1f} s on"
    for node in nodes:
        yield from check_fault_on(node, fault, claim, run)


def check_fault_on(node, fault, claim, run):
    words, seen = own_words(claim), fault.seen_on(node)
    if ("gracefully" in words) != (seen.get("forced") is False) and re.search("gracefully|stopped|killed", words):
        yield f"its evidence on {node} is {seen}"
    if (quoted := re.search(r'on logging "(.*?)…?"(?:,|$)', claim["text"])) and not is_logged(quoted[1], run.log(node)):
        yield f"{node} did not log that"
    if amounts := re.search(r"(?:kept|lost) (?:([\d,]+) of )?its ([\d,]+) unsynced", words):
        totals = [each["lost_bytes"] + each.get("kept_bytes", 0) for each in seen.get("files", ())]
        if int(amounts[2].replace(",", "")) not in totals:
            yield f"its files had {totals} unsynced bytes"
    if files := re.search(r"unsynced data was lost in (.*?)(?:, and renaming|$)", words):
        lost = [each["path"] for each in seen.get("files", ()) if each["lost_bytes"]]
        names = [name for name in re.split(", | and ", files[1]) if not re.match(r"[\d,]+ (other|unnamed) file", name)]
        if not lost or not all(any(path.endswith(name) for path in lost) for name in names):
            yield f"the files that lost data are {lost}"
    if HALTED.search(words) and "forced" not in seen and seen.get("state") in ("gone", "T"):
        stated = re.search(r"paused until (?:at least )?(\d+\.\d) s", words)
        end = round((float(stated[1]) - 0.05) * S) if stated else fault.healing
        yield from check_silence(node, claim.get("by", claim["time"]), end, run)


def check_silence(node, begin, end, run):
    """A node serves, answers and logs nothing while we say that it is dead or paused."""
    if end == inf:  # the final healing also starts and resumes servers
        end = min((each["time"] for each in run.events if each["f"] == "heal"), default=inf)
    served = [each for each in run.served(node) if begin < each.sent and each.done < end]
    if served and not run.is_redirected(node):
        yield f"{node} served a request that was sent at {served[-1].sent / S:.2f} s"
    answers = [time for time in run.answers(node) if begin < time < end]
    if len(answers) > 1 and not run.is_redirected(node):
        yield f"{node} answered a poll at {answers[-1] / S:.2f} s"
    for period in filter(None, map(run.logged_between, run.log(node))):
        if begin < period[0] and period[1] < end:
            yield f"{node} logged at about {sum(period) / 2 / S:.1f} s"
            break


def check_unconfirmed(claim, run):
    if run.faults[claim.get("fault")].is_confirmed or "never confirmed" not in claim["text"]:
        yield "the fault's state is misreported"


def check_candidates(claim, run):
    count = int(re.search(r"\d+", claim["text"])[0])
    if not 2 <= count <= len(run.faults):
        yield f"the run had {len(run.faults)} faults"


def check_no_fault(claim, run):
    for name, fault in run.faults.items():
        if fault.nodes and fault.confirmed < claim["until"] and fault.healing > max(claim["time"], fault.confirmed):
            yield f"{name} was active"


def check_not_known(claim, run):
    is_denied = "no fault had been injected" in claim["text"]
    if is_denied and any(fault.confirmed < claim["until"] for fault in run.faults.values()):
        yield "one had been injected"


def check_cut_off(claim, run):
    """With roles or groups, which majority counts is the topology's business, so one cut link is enough there."""
    moment, node = claim.get("by", claim["time"]), claim["node"]
    active = [each for each in run.faults.values() if each.is_confirmed and each.requested <= moment <= each.healing]
    lost = {end for each in active if "cut" in each.value for link in each.links if node in link for end in link} - {
        node
    }
    is_plain = re.search(r"the majority(?! of)", claim["text"])
    members = len(run.run["nodes"])
    if not lost or (is_plain and 2 * (members - len(lost)) > members):
        yield f"{node} was cut off from {sorted(lost)} only"


# Nodes


def is_logged(message, lines):
    """A message is quoted without some of its fields, and perhaps with others in another order."""
    words = re.findall(r"[A-Za-z]+|\d+", message)[:-1]
    return any(all(word in line for word in words) for line in lines)


def check_log_line(claim, run):
    line = run.log(claim["node"])[claim["log_line"] - 1 : claim["log_line"]]
    message = re.split(r"logg(?:ed|ing): ", claim["text"], maxsplit=1)[-1]
    # A logged failure may be quoted with the exception that ends its traceback.
    length = MAX_TRACEBACK_LINES if claim.get("fact") == "logged" else 1
    entry = " ".join(run.log(claim["node"])[claim["log_line"] - 1 :][:length])
    if not line or (claim.get("fact") != "leader" and not is_logged(message, [entry])):
        yield f"line {claim['log_line']} of {claim['node']}'s log is {line}"
    elif "time" in claim and (period := run.logged_between(line[0])) and not period[0] <= claim["time"] <= period[1]:
        yield f"the line was logged at about {sum(period) / 2 / S:.1f} s"


def check_leader(claim, run):
    if "trace_line" in claim:
        if run.read_lines(f"nodes/{claim['node']}/trace.jsonl")[claim["trace_line"] - 1]["role"] != "leader":
            yield "its trace shows another role"
    elif not (run.directory / "nodes" / claim["node"] / "trace.jsonl").exists():
        led = run.leading(claim["node"])
        if not led or ("first seen" in claim["text"] and claim["time"] not in led):
            yield "no poll shows it as the leader"


def check_last_response(claim, run):
    node, time, until = claim.get("node"), claim["time"], claim.get("until", claim["time"])
    responses = [each.done for each in run.served(node)] + (run.answers(node) if "responded" in claim["text"] else [])
    if time and time not in responses:
        yield "there was no response then"
    later = [each for each in run.served(node) if time < each.sent and each.done < until]
    if later and not (node and run.is_redirected(node)):
        yield f"it served a request at {later[-1].done / S:.2f} s"
    if "at every start" in claim["text"] and any(each.sent > until for each in run.served(node)):
        yield from () if run.is_redirected(node) else ["it served again"]


def check_failure(claim, run):
    if "operation" in claim or "logged the failure" in claim["text"]:
        return
    own = [each for each in run.exits if each["node"] == claim["node"] and each["time"] >= claim["time"]]
    if not own:
        yield "no exit is recorded"
    # The end of the run may cut short a last start, which only the log shows.
    if (count := re.search(r"at least (\d+) times", claim["text"])) and int(count[1]) > len(own) + 1:
        yield f"it exited {len(own)} times"


def check_reduced(claim, run):
    if not run.run.get("shrunk"):
        yield "the run was not reduced"


def nothing_more(claim, run):
    return ()


POLLED = {
    r"^was (\S+) in term": "role",
    r"in term (\d+)": "term",
    r"commit index (\d+)": "commit",
    r"voted for (.*)": "vote",
    r"the state (\w+)": "hash",
}


def check_polled(claim, run):
    lines = [poll for poll in run.polls if (poll["node"], poll["time"]) == (claim["node"], claim["time"])]
    stated = {field: found[1] for pattern, field in POLLED.items() if (found := re.search(pattern, claim["text"]))}
    groups = [group for line in lines for group in line.get("raft", {}).values()]
    if not any(all(str(group.get(field, 0)) == value for field, value in stated.items()) for group in groups):
        yield f"the poll of that time has {groups}"


def check_member_change(claim, run):
    events = (each for each in run.events if each["f"] == "member-change" and each["time"] == claim["time"])
    requests = [each for each in events if each["value"]["via"] == claim["node"]]
    if not any(each["value"]["node"] in claim["text"] for each in requests):
        yield "that node got no such request then"
    elif "acknowledged" in claim["text"] and all(each["type"] != "ok" for each in requests):
        yield "the request was not acknowledged"


FACTS = {
    **dict.fromkeys(("", "operation", "returned", "missed", "last-seen", "logged"), nothing_more),
    **dict.fromkeys(("applied-twice", "refused-but-applied", "never-applied"), check_hypothesis),
    **dict.fromkeys(("stale-reads", "lost-writes"), check_count),
    **dict.fromkeys(("leader", "served-by-leader"), check_leader),
    "fault": check_fault,
    "unconfirmed-fault": check_unconfirmed,
    "candidates": check_candidates,
    "no-fault": check_no_fault,
    "not-known": check_not_known,
    "cut-off": check_cut_off,
    "last-response": check_last_response,
    "failure": check_failure,
    "reduced": check_reduced,
    "polled": check_polled,
    "member-change": check_member_change,
}
"""The times, the durations, the operation and the log line of every claim are checked as well."""


# Anomalies and the rest of the summary


def check_anomaly(anomaly, run):
    text, details = anomaly["text"], anomaly.get("details") or {}
    if anomaly.get("operations"):
        times = {f"{event['time'] / S:.3f}" for event in run.events}
        for time in re.findall(r"\b(?:at|to|\() ?(\d+\.\d{3}) s\b", text):
            if not {f"{float(time) + error:.3f}" for error in (-0.001, 0, 0.001)} & times:
                yield f"nothing happened at {time} s"
    recorded = [(each["node"], each["time"], each["code"]) for each in run.exits]
    if "exit_code" in details and (details["node"], details["time"], details["exit_code"]) not in recorded:
        yield "no such exit is recorded"
    yield from check_served_nothing(text, run)
    yield from check_stall(text, run)


def check_stall(text, run):
    """Work is said to have stopped when a fault hit a node, and to have waited for some time after that returned."""
    stop = re.search(r"[Ww]ork stopped (?:at|sometime between \S+ s and) (\d+\.\d) s, when (\S+) ", text)
    if stop is None:
        return
    time, node = float(stop[1]) * S, stop[2]
    hits = [each for each in run.faults.values() if node in each.nodes]
    if not any(
        each.requested - S / 10 <= time <= min(each.confirmed, each.events[-1]["time"]) + S / 10 for each in hits
    ):
        yield f"no fault hit {node} then"
    if waited := re.search(r"had not resumed (\d+) s after (\S+) returned", text):
        returns = [each.events[-1]["time"] for each in run.faults.values() if waited[2] in each.nodes]
        ends = [time for each in run.requests.values() for time in (each.sent, each.done)]
        ends += [each.requested for each in run.faults.values()]
        if not any(rounds_to(end - returned, waited[1]) for returned in returns for end in ends):
            yield f"nothing was observed {waited[1]} s after {waited[2]} returned"


def check_served_nothing(text, run):
    for node, length, since in re.findall(r"(\S+) served nothing in the (\d+) s after (\d+\.\d) s", text):
        begin, end = (float(since) + 0.1) * S, (float(since) + int(length) - 1) * S
        if any(begin < each.sent and each.done < end for each in run.served(node)):
            yield f"{node} served a request in that time"


def check_stops(verdict, run):
    """Each stop of a server belongs to a fault that the verdict admits, or is reported. Reports leave out repeats."""
    result = next((each for each in verdict.get("checkers", ()) if each["checker"] == "server-exits"), None)
    if result is None or len(result.get("anomalies", ())) >= MAX_REPORTED_CRASHES:
        return
    admits_faults = any(row["effective"] for row in verdict.get("faults") or ())
    faults = [fault for fault in run.faults.values() if admits_faults or not fault.was_misrecorded]
    for exited in run.exits:
        is_reported = re.search(rf"\b{re.escape(exited['node'])} (?:exited|was terminated)", json.dumps(result))
        is_reported = is_reported or run.follows_accident(exited)
        if not is_reported and not any(fault.may_have_stopped(exited) for fault in faults):
            yield f"{exited['node']} stopped at {exited['time'] / S:.1f} s, without a fault or a report"


def check_summary(verdict, run):
    lines = [*verdict.get("tested", ()), *(gap["text"] for gap in verdict.get("gaps", ()))]
    for line in lines:
        yield from (f"{line!r}: {problem}" for problem in check_line(line, lines, run))
    counted, stated = Counter(each.outcome for each in run.requests.values()), verdict.get("operations")
    if stated and stated["total"] and any(stated[outcome] != counted[outcome] for outcome in ("ok", "fail", "info")):
        yield f"the history has {dict(counted)}, not {stated}"
    for row in verdict.get("faults") or ():
        confirmed = [name for name, each in run.faults.items() if each.is_confirmed and each.result["f"] == row["kind"]]
        if row["effective"] > len(confirmed):
            yield f"only {len(confirmed)} {row['kind']} faults were confirmed, not {row['effective']}"
    for result in verdict.get("checkers", ()):
        for row in (result.get("details") or {}).get("failovers", ()):
            fault = run.faults[row["fault"]]
            if not fault.requested / S - 0.001 <= row["began_s"] <= fault.confirmed / S + 0.001:
                yield f"the failover of {row['fault']} is not dated by that fault"


def check_line(line, lines, run):
    final = run.phase("final reads")
    final_reads = [each for each in run.served() if final and each.sent >= final["begin"]]
    if re.match(r"Not done: (?:[^(]*, )?final reads", line):
        if final_reads:
            yield f"{len(final_reads)} of them were answered"
        if any(other.startswith("Every written key was read") for other in lines):
            yield "another line says that every written key was read"
    if line.startswith("The final reads did not finish"):
        for node, count in re.findall(r"(\S+) answered (\d+|none) of", line):
            if (served := sum(each.node == node for each in final_reads)) != int(count.replace("none", "0")):
                yield f"{node} answered {served}"
    if line.startswith("Every written key was read"):
        written = {each.call.get("key") for each in run.served() if each.call["f"] in ("write", "add")}
        # A transaction or a snapshot reads keys that it does not have as its own.
        if all(each.call.get("key") for each in final_reads) and (
            unread := written - {each.call["key"] for each in final_reads}
        ):
            yield f"{sorted(map(str, unread))} were not"
    if idle := re.search(r"; (.+) (rejected every request|served no request)", line):
        for node in idle[1].split(", "):
            errors = [
                each.response.get("error") for each in run.requests.values() if each.node == node and each.response
            ]
            if run.served(node) or ("rejected" in idle[2] and "timeout" in errors):
                yield f"{node} did not"
    if leader := re.match(r"(\S+) stayed leader throughout", line):
        main = run.phase("main")
        others = {
            poll["node"]
            for poll in run.polls
            if main["begin"] <= poll["time"] <= main["end"] and poll.get("role") == "leader"
        }
        if others - {leader[1]}:
            yield f"{sorted(others)} led"
    leaders = {poll["node"] for poll in run.polls if poll.get("role") == "leader"}
    if line == "Faults caused a change of leader." and len(leaders) < 2:
        yield f"only {sorted(leaders)} led"
    yield from check_served_nothing(line, run)
    yield from check_stall(line, run)


if __name__ == "__main__":
    found = [f"{directory}: {problem}" for directory in sys.argv[1:] for problem in audit(directory)]
    print("\n".join(found) or "No statement is contradicted.")
    sys.exit(bool(found))
