"""Writes one history in each supported format, independently of the exporter."""

from __future__ import annotations

import csv
import io
import json
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from raftstorm.checkers.formats.export import edn


class Call(NamedTuple):
    f: str
    input: Any
    output: Any
    start: int
    end: int
    process: int = 0
    outcome: str = "ok"
    key: int | None = None


Calls = Sequence[Call]


def sequential(*steps: tuple[str, Any, Any]) -> list[Call]:
    """Builds a history of (f, input, output) steps, one after another."""
    return [Call(*step, 10 * at, 10 * at + 5) for at, step in enumerate(steps)]


def events(calls: Calls, *, pairs: bool = False) -> list[dict[str, Any]]:
    """With `pairs`, keys are written inside values."""
    found = []
    for call in calls:
        for type_, value, time in (("invoke", call.input, call.start), (call.outcome, call.output, call.end)):
            key = {} if call.key is None else {"value": [call.key, value]} if pairs else {"key": call.key}
            found.append({"process": call.process, "type": type_, "f": call.f, "value": value, "time": time} | key)
    return sorted(found, key=lambda event: event["time"])


def json_lines(objects: Sequence[dict[str, Any]]) -> str:
    return "".join(json.dumps(each) + "\n" for each in objects)


def native(calls: Calls) -> str:
    keyed = [event | ({"key": str(event["key"])} if "key" in event else {}) for event in events(calls)]
    return json_lines([event | {"index": at} for at, event in enumerate(keyed)])


def edn_maps(calls: Calls, *, pairs: bool = False) -> str:
    def field(name: str, value: Any) -> str:
        return f":{name} :{value}" if name in ("type", "f") else f":{name} {edn(value)}"

    return "".join("{" + ", ".join(map(field, each, each.values())) + "}\n" for each in events(calls, pairs=pairs))


def log(calls: Calls, prefix: str = "") -> str:
    return "".join(
        f"{prefix}{e['process']}\t:{e['type']}\t:{e['f']}\t{edn(e['value'])}\n" for e in events(calls, pairs=True)
    )


def spreadsheet(calls: Calls) -> str:
    text = io.StringIO()
    writer = csv.writer(text, delimiter=";")
    writer.writerows(
        [["Test run"], [], ["Operation", "Input", "Output", "Start (ms)", "End (ms)", "Client", "Status", "Key"]]
    )
    for call in reversed(calls):
        writer.writerow([call.f, *("" if each is None else json.dumps(each) for each in call[1:3]), *call[3:]])
    return "\ufeff" + text.getvalue()


def porcupine(calls: Calls) -> str:
    return json.dumps(
        [
            {
                "ClientId": call.process,
                "Input": {"Op": call.f, "Key": call.key, "Value": call.input},
                "Call": call.start,
                "Output": {"Value": call.output},
                "Return": call.end if call.outcome == "ok" else 2**63 - 1,
            }
            for call in calls
            if call.outcome != "fail"
        ],
        indent=1,
    )


def named_with_results(calls: Calls) -> str:
    found = events(calls)
    for event in found:
        event["client"] = f"client-{event.pop('process')}"
        event["input" if event["type"] == "invoke" else "result"] = event.pop("value")
    return json_lines(found)


WRITERS: dict[str, Callable[[Calls], str]] = {
    "raftstorm": native,
    "EDN with key fields": edn_maps,
    "EDN with pairs": lambda calls: edn_maps(calls, pairs=True),
    "JSON array": lambda calls: json.dumps(events(calls, pairs=True)),
    "JSON with names and results": named_with_results,
    "history.txt": log,
    "CI log": lambda calls: log(calls, "[2024-02-03T04:05:06.789Z] \x1b[0mINFO [jepsen worker 0] jepsen.util: "),
    "csv": spreadsheet,
    "json-rows": lambda calls: json_lines([call._asdict() for call in calls]),
    "porcupine-json": porcupine,
}
