"""Writes a program that sends the requests of a reduced failure with nothing but the server's driver."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from string import Template
from typing import Final

from raftstorm.harness.driver.load.turns import BLOCKED_S
from raftstorm.harness.schedules import Script
from raftstorm.results.analysis.transcript import PROGRAM, Line, Standalone

SHOWN: Final = 1
RESPONSE_TIMEOUT_S: Final = 5
"""How long the program waits for a response that came before the next request in the recording."""
FAULT_PROMPT: Final = "Now inject"


def write_program(given: Standalone, lines: Sequence[Line], script: Script, variables: Iterable[str] = ()) -> str:
    """`given.program` defines `connect` and `send`, which need these environment `variables`."""
    nodes = [*dict.fromkeys(line.node for line in lines)]
    return _template("standalone.py.template").substitute(
        name=PROGRAM,
        variables="".join(f"{name}=... " for name in variables),
        arguments=len(nodes) + 1,
        usage=" ".join(["HOST:PORT"] * len(nodes)),
        driver=given.program.strip(),
        setup=_list(given.setup),
        session=_list(given.session),
        servers={line.session: nodes.index(line.node) + 1 for line in lines},
        steps=_list(
            (
                each.session,
                each.pause_s,
                each.request.text,
                "an error" if each.request.failed else each.request.response,
            )
            for each in lines
        ),
        pending=[
            [
                step
                for step, earlier in enumerate(lines[:at])
                if (earlier.request.response_time or 0) > line.request.time
            ]
            for at, line in enumerate(lines)
        ],
        response_timeout_s=RESPONSE_TIMEOUT_S,
        blocked_s=BLOCKED_S,
        fault=_fault_code(lines, script),
    )


def _fault_code(lines: Sequence[Line], script: Script) -> str:
    """Returns the statements that ask the user to inject the script's faults, if it has any."""
    if not script.faults:
        return ""
    faults = ", then ".join(each.kind for each in script.faults)
    prompt = f"{FAULT_PROMPT} the fault that the report describes ({faults}), and press Enter once the server is back."
    return _template("standalone_fault.py.template").substitute(
        position=sum(not line.is_final for line in lines), prompt=repr(prompt), wait_s=script.spans[0].at_s
    )


def _template(file_name: str) -> Template:
    return Template(Path(__file__).with_name(file_name).read_text("utf-8"))


def _list(items: Iterable[object]) -> str:
    return "".join(["[", *(f"\n    {item!r}," for item in items), "\n]"])
