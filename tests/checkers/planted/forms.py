"""Writes a history in the forms of docs/reference/history-files.md.

A form is a format, together with seeded choices of how updates are acknowledged, where keys are, and the encoding.
"""

from __future__ import annotations

import csv
import gzip
import io
import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random
from typing import Any

from raftstorm.checkers.catalog.response_validation import UPDATES
from tests.checkers.planted.violations import Step

ACKNOWLEDGEMENTS: tuple[Callable[[Any], Any], ...] = (
    lambda argument: argument,
    lambda _: None,
    lambda _: True,
    lambda _: "OK",
)
ENCODINGS: tuple[Callable[[str], bytes], ...] = (
    str.encode,
    lambda text: gzip.compress(text.encode()),
    lambda text: text.encode("utf-8-sig"),
    lambda text: text.encode("utf-16"),
    lambda text: text.encode("utf-32"),
    lambda text: text.replace("\n", "\r\n").encode(),
    lambda text: text.replace("\n", "\r").encode(),
    lambda text: "".join(f"2024-01-02T03:04:05.0000000Z {line}\n" for line in text.splitlines()).encode(),
    lambda text: f"# a comment\n{text}".encode(),
)
KEYED_MODELS = ("register", "cas-register", "kv", "set", "counter", "fifo-queue", "stack", "mutex")
CONVERTER = "import json\n\n\ndef operations(file):\n    yield from json.load(file)\n"


@dataclass
class Writer:
    """Each method that FORMATS names writes the history, and returns the arguments with which `check` reads it."""

    model: str
    steps: list[Step]
    rng: Random
    directory: Path

    def __post_init__(self) -> None:
        acknowledge = self.rng.choice(ACKNOWLEDGEMENTS)
        self.steps = [
            replace(step, output=acknowledge(step.input)) if _is_plain_update(step) else step for step in self.steps
        ]
        self.key = self.rng.choice([None, "k"]) if self.model in KEYED_MODELS else None

    def raftstorm(self) -> list[str]:
        events = [event | {"index": index} for index, event in enumerate(self._events())]
        return self._save(_json_lines(events))

    def jepsen_edn(self) -> list[str]:
        """With transactions this is elle-edn, and with a key and the kv model it is porcupine-kv."""
        maps = "\n".join(_edn_event(event) for event in self._events())
        return self._save(self.rng.choice([f"{maps}\n", f"[{maps}]\n"]))

    def jepsen_edn_with_pairs(self) -> list[str]:
        if self.model not in KEYED_MODELS:
            return self.jepsen_edn()
        self.key = None
        events = (event | {"value": [7, event["value"]]} for event in self._events())
        return [*self._save("".join(f"{_edn_event(event)}\n" for event in events)), "--keyed"]

    def jepsen_json(self) -> list[str]:
        return self._save(self._json([*self._events()]))

    def jepsen_log(self) -> list[str]:
        prefix = self.rng.choice(["", "INFO  jepsen.util - "])
        lines = []
        for event in self._events():
            f = "final-read" if event.get("final") else event["f"]
            lines.append(f"{prefix}{event['process']}\t:{event['type']}\t:{f}\t{_edn(event['value'])}\n")
        return self._save("".join(lines))

    def csv_events(self) -> list[str]:
        return self._save(self._csv([*self._events()]))

    def csv_rows(self) -> list[str]:
        return self._save(self._csv(self._rows()))

    def csv_without_header(self) -> list[str]:
        rows = self._rows()
        columns = ",".join(f"{name}={number}" for number, name in enumerate(_field_names(rows), 1))
        return [*self._save(self._csv(rows).partition("\n")[2]), f"--map={columns}"]

    def json_rows(self) -> list[str]:
        return self._save(self._json(self._rows()))

    def json_rows_with_flags(self) -> list[str]:
        """A cas has `expected` and `new`, and the result of a conditional update is a flag."""
        rows = self._rows()
        for row in rows:
            if row["f"] == "cas":
                row["expected"], row["new"] = row.pop("input")
            if row["f"] in ("cas", "add", "remove") and isinstance(row["output"], bool):
                row["success"] = row.pop("output")
        return self._save(self._json(rows))

    def file_per_client(self) -> list[str]:
        clients: dict[int, list[dict[str, Any]]] = {}
        for row in self._rows():
            clients.setdefault(row.pop("process"), []).append(row)
        return [self._save(_json_lines(rows), f"client-{client}.jsonl")[0] for client, rows in clients.items()]

    def porcupine_json(self) -> list[str]:
        """With the etcd model, this is etcd-report."""
        operations = []
        for row in self._rows():
            request = {"Op": row["f"], "Key": self.key or "", "Value": row["input"]}
            response = {"Value": row["output"], "Unknown": row["status"] == "info"}
            if self.model == "etcd":
                request, response = {"Type": row["f"], row["f"].title(): row["input"]}, row["output"]
            times = {"Call": row["start"], "Return": row["end"]}
            request |= {"Final": True} if "final" in row else {}
            operations.append({"ClientId": row["process"], "Input": request, "Output": response, **times})
        has_final = any(step.final for step in self.steps)
        return [*self._save(json.dumps(operations)), *(["--map=final=Input.Final"] if has_final else [])]

    def python_format(self) -> list[str]:
        (self.directory / "rows").write_text(json.dumps(self._rows()))
        (self.directory / "converter.py").write_text(CONVERTER)
        return [str(self.directory / "rows"), f"--format={self.directory / 'converter.py'}"]

    def _events(self) -> Iterator[dict[str, Any]]:
        for number, step in enumerate(self.steps):
            common = {"process": step.process, "f": step.f, **self._optional_fields(step)}
            yield common | {"type": "invoke", "value": step.input, "time": 2 * number * 10**6}
            response = step.output if step.status == "ok" else step.input
            yield common | {"type": step.status, "value": response, "time": (2 * number + 1) * 10**6}

    def _rows(self) -> list[dict[str, Any]]:
        return [
            {
                **{"process": step.process, "f": step.f, "input": step.input, "output": step.output},
                **{"status": step.status, "start": 2 * number, "end": 2 * number + 1, **self._optional_fields(step)},
            }
            for number, step in enumerate(self.steps)
        ]

    def _optional_fields(self, step: Step) -> dict[str, Any]:
        return {name: value for name, value in {"key": self.key, "final": step.final}.items() if value}

    def _json(self, records: list[dict[str, Any]]) -> str:
        layouts = [_json_lines(records), json.dumps(records, indent=1), json.dumps({"history": records})]
        return self.rng.choice(layouts)

    def _csv(self, records: list[dict[str, Any]]) -> str:
        text = io.StringIO()
        writer = csv.DictWriter(text, _field_names(records), delimiter=self.rng.choice(",;\t|"), lineterminator="\n")
        writer.writeheader()
        writer.writerows({name: _cell(value) for name, value in record.items()} for record in records)
        return text.getvalue()

    def _save(self, text: str, name: str = "history") -> list[str]:
        (self.directory / name).write_bytes(self.rng.choice(ENCODINGS)(text))
        return [str(self.directory / name)]


FORMATS = tuple(name for name, member in vars(Writer).items() if callable(member) and not name.startswith("_"))


def _is_plain_update(step: Step) -> bool:
    return step.f in UPDATES and step.output is None and step.status == "ok"


def _field_names(records: list[dict[str, Any]]) -> list[str]:
    return [*dict.fromkeys(name for record in records for name in record)]


def _cell(value: Any) -> str | None:
    return value if isinstance(value, str | None) else json.dumps(value)


def _json_lines(records: list[dict[str, Any]]) -> str:
    return "".join(f"{json.dumps(record)}\n" for record in records)


def _edn_event(event: dict[str, Any]) -> str:
    fields = (
        f":{name} :{value}" if name in ("type", "f") else f":{name} {_edn(value)}" for name, value in event.items()
    )
    return "{" + ", ".join(fields) + "}"


def _edn(value: Any) -> str:
    if isinstance(value, list):
        return f"[{' '.join(map(_edn, value))}]"
    if isinstance(value, dict):
        return "{" + ", ".join(f":{name} {_edn(member)}" for name, member in value.items()) + "}"
    if value in ("r", "w", "append", "read", "write", "send", "poll"):
        return f":{value}"
    return "nil" if value is None else json.dumps(value)
