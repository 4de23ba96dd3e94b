"""The raw records of a run directory. Times are nanoseconds since the run began."""

import json
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property
from math import inf
from pathlib import Path

S = 10**9
CLOCK_SLACK_NS = S // 2
"""A log's wall clock and the history's monotonic clock are read apart, and the former may be adjusted."""
TIMESTAMP = re.compile(r"(\d{4})[-/](\d\d)[-/](\d\d)[T ](\d\d):(\d\d):(\d\d)(?:[.,](\d+))?")
NO_ANSWER = (None, "unavailable")
STOPPING = {"stops-process", "restarts-process", "impairs-disk", "damages-files", "changes-membership"}
ESCAPE = re.compile(r"\x1b\[[\d;]*m")


@dataclass
class Request:
    call: dict
    response: dict | None = None

    @property
    def sent(self):
        return self.call["time"]

    @property
    def done(self):
        return (self.response or self.call)["time"]

    @property
    def outcome(self):
        return self.response["type"] if self.response else "info"

    @property
    def node(self):
        last = self.response or self.call
        return last.get("served_by") or last.get("node") or self.call.get("node")


@dataclass
class Injection:
    """The events of one fault, or of the final restart."""

    events: list = field(default_factory=list)

    def _step(self, is_end, is_request):
        steps = (each for each in self.events if (each["type"] == "invoke") == is_request)
        return next((each for each in steps if (each["value"].get("action") == "end") == is_end), None)

    @property
    def result(self):
        result = self._step(False, False) or {}
        return result | {"type": "ok", "evidence": result["evidence"]["begin"]} if self.was_misrecorded else result

    @property
    def was_misrecorded(self):
        """Earlier releases recorded a failure although they had stopped a server, and then healed it without events."""
        evidence = (self._step(False, False) or {}).get("evidence") or {}
        begun = json.dumps(evidence.get("begin"))
        return '"trouble"' in begun and bool(re.search('could be torn|could be damaged|"pid"', begun))

    def may_have_stopped(self, exited):
        """A server may take ten seconds to exit after anything but a plain stop."""
        effects = (self.result or self.events[0]).get("effects")
        if effects is not None and not STOPPING & set(effects):
            return False
        if exited["node"] not in self.nodes or (self.result.get("type") == "fail" and not self.is_confirmed):
            return False
        last = self.events[-1]
        is_over = self.was_misrecorded or (last["type"] == "ok" and last["value"].get("action") != "begin")
        delay = 0 if effects and set(effects) <= {"stops-process", "loses-unsynced-data"} else 10 * S
        return self.requested <= exited["time"] and (not is_over or exited["earliest"] <= last["time"] + delay)

    @property
    def is_confirmed(self):
        """A final restart that failed has still stopped the nodes."""
        return self.result.get("type") == "ok" or (self.result.get("type") == "fail" and not self.result.get("fault"))

    @property
    def requested(self):
        return self.events[0]["time"]

    @property
    def confirmed(self):
        return self.result["time"] if self.is_confirmed else inf

    @property
    def healing(self):
        """When healing was requested. The final restart has no such event, so nothing is sure after its start."""
        if not self.events[0].get("fault") or self.was_misrecorded:
            return self.requested
        return (self._step(True, True) or {"time": inf})["time"]

    @property
    def held_until(self):
        """Until when it was certainly active. On a busy machine, healing takes effect long after its request."""
        evidence = json.dumps((self._step(True, False) or {}).get("evidence"))
        return min(map(int, re.findall(r'"(?:took_effect|undone)_ns": \[(\d+),', evidence)), default=self.healing)

    @property
    def value(self):
        return self.events[0]["value"] | self.result.get("value", {})

    @property
    def links(self):
        return [tuple(link.split("->")) for link in self.value.get("cut") or self.value.get("links") or ()]

    @property
    def nodes(self):
        return {*self.value.get("targets", ()), *(node for link in self.links for node in link)}

    def seen_on(self, node):
        return (self.result.get("evidence") or {}).get(node) or {}

    @property
    def times(self):
        """Every time that its events and their evidence record."""
        recorded = re.findall(r'"(?:took_effect|undone)_ns": \[(\d+), (\d+)\]', json.dumps(self.events))
        return [*(each["time"] for each in self.events), *(int(time) for pair in recorded for time in pair)]


class Records:
    def __init__(self, directory):
        self.directory = Path(directory)
        self.run = json.loads((self.directory / "run.json").read_text())
        self.events = self.read_lines("history.jsonl")
        self.polls = self.read_lines("status.jsonl")
        self.exits = self.run.get("exits") or []
        self.requests, self.faults, pending = {}, {}, {}
        for event in self.events:
            if event["process"] == "nemesis":
                if event.get("fault") or event["f"] == "final-restart":
                    self.faults.setdefault(event.get("fault"), Injection()).events.append(event)
            elif event["type"] == "invoke":
                self.requests[event["index"]] = pending[event["process"]] = Request(event)
            elif event["process"] in pending:
                pending.pop(event["process"]).response = event

    def read_lines(self, name):
        path = self.directory / name
        lines = path.read_text(errors="replace").split("\n")[:-1] if path.exists() else []
        return [json.loads(line) for line in lines if line]

    def follows_accident(self, exited):
        """Returns True for an exit that the reported failure of one of the harness's own helpers accounts for."""
        if accident := self.run.get("accident"):
            return exited["time"] >= accident["intact_until"]
        return f"start service {exited['node']}: invalid mount" in self.run.get("trouble", "")  # an earlier release

    def phase(self, name):
        return next((each for each in self.run.get("phases", ()) if each["name"] == name), None)

    def served(self, node=None):
        return [each for each in self.requests.values() if each.outcome == "ok" and node in (None, each.node)]

    def answers(self, node):
        return [poll["time"] for poll in self.polls if poll["node"] == node and poll.get("role") not in NO_ANSWER]

    def leading(self, node):
        """Returns when a node said that it led, in any group."""
        own = (poll for poll in self.polls if poll["node"] == node)
        return [
            poll["time"]
            for poll in own
            if any(state.get("role") == "leader" for state in (poll, *poll.get("groups", {}).values()))
        ]

    def is_redirected(self, node):
        """Returns True if a node seemed to serve while it was certainly dead, so its clients went elsewhere."""
        down = [
            (old["time"], new["started"]) for old in self.exits for new in self._next_exit(old) if old["node"] == node
        ]
        halts = (each for each in self.faults.values() if each.seen_on(node).get("state") in ("gone", "T"))
        down += [(each.confirmed, each.healing) for each in halts]
        return any(begin < each.sent and each.done < end for each in self.served(node) for begin, end in down)

    def _next_exit(self, old):
        return [each for each in self.exits if each["node"] == old["node"] and each["started"] > old["started"]][:1]

    def log(self, name):
        """Returns the lines of a node's log, or of a file such as "n1/sidecar.log" beside it."""
        candidates = [self.directory / "nodes" / name / "node.log", self.directory / "nodes" / name]
        candidates += [path for path in self.directory.rglob("*.log") if path.stem == name.rpartition("/")[2]]
        path = next((path for path in candidates if path.is_file()), None)
        return ESCAPE.sub("", path.read_bytes().decode(errors="replace")).split("\n") if path else []

    @cached_property
    def _has_one_clock(self):
        is_shared = self.run.get("backend", {}).get("shares_clock") and not self.run["backend"].get("simulated")
        skews = any("skews-clock" in (each.get("effects") or ()) or each["f"] == "clock" for each in self.events)
        return is_shared and not skews and not self.run["options"].get("drift") and "wall_base_ns" in self.run

    def logged_between(self, line):
        """Returns the earliest and the latest time at which a line can have been written, or None if that is open."""
        stamp = TIMESTAMP.search(line, 0, 80)
        if stamp is None or not self._has_one_clock:
            return None
        *fields, fraction = stamp.groups(default="")
        second = int(datetime(*map(int, fields), tzinfo=UTC).timestamp()) * S
        time = second + int(fraction[:9].ljust(9, "0")) - self.run["wall_base_ns"]
        if not -600 * S < time < self.events[-1]["time"] + 600 * S:  # another time zone
            return None
        return time - CLOCK_SLACK_NS, time + S // 10 ** len(fraction) + CLOCK_SLACK_NS
