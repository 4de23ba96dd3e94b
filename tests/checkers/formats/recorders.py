"""Generates correct and violating histories, and home-made recorders that write them down.

A recorder combines one convention of each kind. It also knows which --map entries are true of it, so that a test can
answer raftstorm's questions as its author would.
"""

from __future__ import annotations

import csv
import io
import json
from dataclasses import dataclass, replace

from tests.checkers.formats.writers import json_lines


@dataclass
class Operation:
    client: int
    f: str
    table: str
    key: str
    value: int | None
    """What it writes, or what it read."""
    expected: int | None
    start: int
    end: int
    outcome: str = "ok"
    matched: bool = True


def simulate(rng, size, *, tables, kinds, failures):
    """Runs clients against a correct store. Times are microseconds, and never equal."""
    free, operations = [0] * rng.randint(2, 4), []
    for number in range(1, size + 1):
        client = free.index(min(free))
        start = (free[client] // 1000 + rng.randint(1, 3)) * 1000 + number
        free[client] = end = start + rng.randint(0, 3) * 1000 + 500
        f, outcome = rng.choice(kinds), rng.choice(["ok"] * 8 + failures)
        operations.append(Operation(client, f, rng.choice(tables), rng.choice("xy"), number, None, start, end, outcome))
    store = {}
    for op in sorted(operations, key=lambda op: rng.uniform(op.start, op.end)):
        current = store.get((op.table, op.key))
        if op.f == "cas":
            op.expected = rng.choice([current, current, size + 1])
            op.matched = op.expected == current
        if op.f == "get":
            op.value = current if op.outcome == "ok" else None
            continue
        op.value = None if op.f == "delete" else op.value
        if op.matched and (op.outcome == "ok" or (op.outcome == "info" and rng.random() < 0.5)):
            store[op.table, op.key] = op.value
    return operations


def corrupt(rng, operations):
    """Makes one late read return nothing, or another value: stale, refused or of another table."""
    reads = [op for op in operations if op.f == "get" and op.outcome == "ok" and op.value]
    if reads:
        read = rng.choice(reads[len(reads) // 2 :])
        puts = [op for op in operations if op.f == "put" and op.key == read.key and op.start < read.start]
        read.value = rng.choice([None, *(op.value for op in puts)])


def standard(operations):
    """Writes a history.jsonl, whose verdict is the right one."""
    events = []
    for process, op in enumerate(operations):
        f = {"get": "read", "cas": "cas"}.get(op.f, "write")
        value = [op.expected, op.value] if f == "cas" else op.value
        event = {"process": process, "f": f, "key": f"{op.table}/{op.key}"}
        events.append(event | {"type": "invoke", "time": op.start, "value": None if f == "read" else value})
        refused = op.outcome == "ok" and not op.matched
        events.append(event | {"type": op.outcome, "time": op.end, "value": False if refused else value})
    return json_lines([each | {"index": at} for at, each in enumerate(sorted(events, key=lambda each: each["time"]))])


def is_miss(op):
    return op.f == "get" and op.outcome == "ok" and op.value is None


def error(op, none=None):
    return {"ok": none, "fail": "connection refused", "info": f"read tcp :{4000 + op.start % 997}: i/o timeout"}[
        op.outcome
    ]


def flag(op):
    return op.outcome == "ok" and op.matched


def code(op):
    return 404 if is_miss(op) else {"ok": 200, "fail": 409, "info": 504}[op.outcome]


# Name -> the fields of an operation's outcome, the entries that are true, and whether it can record failures.
OUTCOMES = {
    "no outcome": (lambda op: {}, "", False),
    "constant status": (lambda op: {"status": "done"}, "", False),
    "status": (lambda op: {"status": {"info": "timeout"}.get(op.outcome, op.outcome)}, "", True),
    "HTTP status": (lambda op: {"status": code(op)}, "status.absent=404 status.fail=409", True),
    "unnamed code": (
        lambda op: {"rc": code(op)},
        "status=rc status.ok=200 status.absent=404 status.fail=409 *=504",
        True,
    ),
    "error": (lambda op: {"error": error(op)}, "error.fail=*refused", True),
    "Go error": (lambda op: {"err": error(op, "<nil>")}, "error.fail=*refused", True),
    "named success": (lambda op: {"err": error(op, "ErrNone")}, "error.fail=*refused", True),
    "miss is an error": (
        lambda op: {"error": f"no entry for {op.key}, sorry" if is_miss(op) else error(op)},
        "error.fail=*refused get:error.absent=*",
        True,
    ),
    "flag": (lambda op: {"ok": flag(op)}, "success.unknown=* get:success.false=* *:success.unknown=*", True),
    "flag and error": (lambda op: {"success": flag(op), "error": error(op)}, "error.fail=*refused", True),
    "flag means found": (
        lambda op: {"ok": flag(op) and not is_miss(op)},
        "get:success.absent=* success.false=*",
        False,
    ),
    "flag of updates": (lambda op: {"ok": op.f != "get" and flag(op)}, "get:success.[na]* success.false=*", False),
    "flag of reads": (
        lambda op: {"ok": op.f == "get" and not is_miss(op)},
        "get:success.absent=* *:success.null=*",
        False,
    ),
}
FLAGGED = ("flag", "flag and error", "flag means found", "flag of updates")
EXTRAS = {
    "server": lambda rng, op: f"n{rng.randint(1, 3)}",
    "trace": lambda rng, op: f"r{op.start}",
    "took_us": lambda rng, op: op.end - op.start,
    "run": lambda rng, op: "nightly",
    "shard": lambda rng, op: ord(op.key) % 2,
    "is_read": lambda rng, op: op.f == "get",
    "region": lambda rng, op: "eu" if op.client % 2 else "us",
}


@dataclass
class Recorder:
    outcome: str
    values: str
    """One field, two fields, or a request and a response that are objects."""
    zeros: str
    """What stands for nothing: null, the zero value, or an omitted field, in which case false is omitted too."""
    text: bool
    compound: bool
    extras: list[str]
    container: str
    cas: bool

    @classmethod
    def draw(cls, rng):
        outcome = rng.choice([*OUTCOMES])
        values = rng.choice(["value", "value", "input and output", "objects"])
        containers = ["lines", "array", "wrapper", "events", "newest first", *["csv"] * 2 * (values != "objects")]
        zeros, extras = rng.choice(["null", "zero", "omitted"]), rng.sample([*EXTRAS], rng.randint(0, 2))
        cas = rng.random() < 0.4 and outcome != "flag of reads"
        return cls(outcome, values, zeros, rng.random() < 0.5, rng.random() < 0.2, extras, rng.choice(containers), cas)

    def history(self, rng, size):
        kinds = ["put"] * 4 + ["get"] * 5 + ["delete"] + ["cas"] * 2 * self.cas
        failures = ["fail", "info"] if OUTCOMES[self.outcome][2] else []
        return simulate(rng, size, tables=["users", "orders"][: 1 + self.compound], kinds=kinds, failures=failures)

    def known(self, operations):
        """Returns what the file can prove. A flag alone does not tell a refusal from a timeout, and a field that is
        always omitted tells nothing."""
        swaps = [op for op in operations if op.f == "cas"]
        if self.zeros == "omitted" and not (any(map(flag, swaps)) and any(op.expected for op in swaps)):
            operations[:] = [op for op in operations if op.f != "cas"]
        if self.outcome != "flag":
            return operations
        return [op if flag(op) else replace(op, outcome="info") for op in operations]

    @property
    def true_entries(self):
        return [*OUTCOMES[self.outcome][1].split(), *map("ignore={}".format, self.extras), "key=*key", "key=bucket"]

    def write(self, rng, operations):
        records = [self._record(rng, op) for op in sorted(operations, key=lambda op: op.end)]
        if self.container == "events":
            events = [event for record in records for event in self._events(*record)]
            return json_lines(sorted(events, key=lambda event: event["time_us"]))
        rows = [self._omit(request | response | times) for request, response, times in records]
        if self.container != "csv":
            return {
                "lines": json_lines(rows),
                "newest first": "# the newest operation is first\n" + json_lines(rows[::-1]),
                "array": json.dumps(rows),
                "wrapper": json.dumps({"meta": {"nodes": [{"id": 1}]}, "calls": rows}, indent=1),
            }[self.container]
        writer = csv.DictWriter(text := io.StringIO(), dict.fromkeys(name for row in rows for name in row))
        writer.writeheader()
        writer.writerows(rows)
        return text.getvalue()

    def _record(self, rng, op):
        """Returns the fields that are known before and after the request, and the times."""
        nothing = None if self.zeros != "zero" else "" if self.text else 0
        spell = "v{}".format if self.text else int
        value, expected = (spell(each) if each else nothing for each in (op.value, op.expected))
        argument, result = (nothing, value) if op.f == "get" else (value, nothing)
        request = {"op": op.f, "key": op.key}
        request |= ({"bucket": op.table} if self.compound else {}) | ({"expected": expected} if self.cas else {})
        response = OUTCOMES[self.outcome][0](op)
        if self.cas and self.outcome not in FLAGGED:
            response["swapped"] = op.f == "cas" and flag(op)
        if self.values == "value":
            (response if op.f == "get" else request)["value"] = value
        elif self.values == "input and output":
            request, response = request | {"input": argument}, response | {"output": result}
        else:
            rest = {name: request.pop(name) for name in ("bucket",) if name in request}
            request = {"request": self._omit(request | {"value": argument})} | rest
            outer = {name: response.pop(name) for name in ("rc",) if name in response}
            response = {"response": self._omit(response | {"data": result})} | outer
        response |= {name: EXTRAS[name](rng, op) for name in self.extras}
        return {"client": op.client + 1} | request, response, {"start_us": op.start, "end_us": op.end}

    def _events(self, request, response, times):
        yield self._omit(request | {"type": "invoke", "time_us": times["start_us"]})
        yield self._omit({"client": request["client"], "type": "return", "time_us": times["end_us"]} | response)

    def _omit(self, fields):
        return {name: value for name, value in fields.items() if value or self.zeros != "omitted"}
