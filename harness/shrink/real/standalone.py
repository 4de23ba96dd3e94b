"""Writes a program that sends the requests of a reduced failure with nothing but the server's driver."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from raftstorm.harness.driver.load.turns import BLOCKED_S
from raftstorm.harness.schedules import Script
from raftstorm.results.analysis.transcript import PROGRAM, Line, Standalone

SHOWN: Final = 1
RESPONSE_TIMEOUT_S: Final = 5
"""How long the program waits for a response that came before the next request in the recording."""
FAULT_PROMPT: Final = "Now inject"
_TEMPLATE: Final = '''"""Usage: {variables}python {name} {usage}

Exits with 1 if the bug shows, with 0 if the server responds differently, and with 2 after an error,
or if the requests did not overlap as recorded.
"""
import os, sys, time, traceback
from concurrent.futures import ThreadPoolExecutor, wait
sys.excepthook = lambda *error: (traceback.print_exception(*error), os._exit(2))
if len(sys.argv) != {arguments}:
    print(__doc__)
    sys.exit(2)
{driver}

SETUP = {setup}
EACH_SESSION = {session}
SERVER_OF = {servers}
STEPS = {steps}  # the session, a pause in seconds, the request, and its response if the bug shows
PENDING = {pending}  # for each step, the earlier ones (from 0) that are still without a response

def open_session(server, requests):
    host, port = sys.argv[server].rsplit(":", 1)
    connection = connect(host, int(port))
    for request in requests:
        try:
            send(connection, request)
        except Exception as error:  # another server may lack a setting
            if requests is SETUP:
                raise
            print(f"Skipped: {{request}}  -> {{error}}")
    return connection, ThreadPoolExecutor(1)

open_session(1, SETUP)
sessions, sent, waited, in_order = {{}}, [], [], True
for (name, pause, request, wrong), pending in zip(STEPS, PENDING):
    wait([future for step, future in enumerate(sent) if step not in pending], timeout={response_timeout_s})
    in_order &= pending == [step for step, future in enumerate(sent) if not future.done()]{fault}
    sessions[name] = connection, thread = sessions.get(name) or open_session(SERVER_OF[name], EACH_SESSION)
    time.sleep(pause)
    sent.append(thread.submit(send, connection, request))
    wait(sent[-1:], timeout={blocked_s})  # a request that waits for a lock stays pending
    waited.append("" if sent[-1].done() else " (after waiting)")
shown = True
for (name, _, request, wrong), future, note in zip(STEPS, sent, waited):
    response = future.result(timeout=60)
    print(f"{{name}}: {{request}}  -> {{response}}{{note}}")
    shown &= wrong == ("an error" if isinstance(response, Exception) else response)
if not in_order:
    print("The requests did not overlap as recorded." + (" These responses may therefore be correct." if shown else ""))
    sys.exit(2 if shown else 0)
print("The bug showed." if shown else "The bug did not show.")
sys.exit(1 if shown else 0)
'''
_FAULT: Final = """
    if len(sent) == {position}:
        time.sleep({wait_s})
        print({prompt!r}, flush=True)
        input()
        sessions.clear()"""


def write_program(given: Standalone, lines: Sequence[Line], script: Script, variables: Iterable[str] = ()) -> str:
    """`given.program` defines `connect` and `send`, which need these environment `variables`."""
    nodes = [*dict.fromkeys(line.node for line in lines)]
    faults = ", then ".join(each.kind for each in script.faults)
    prompt = f"{FAULT_PROMPT} the fault that the report describes ({faults}), and press Enter once the server is back."
    return _TEMPLATE.format(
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
        fault=faults
        and _FAULT.format(
            position=sum(not line.is_final for line in lines), prompt=prompt, wait_s=script.spans[0].at_s
        ),
    )


def _list(items: Iterable[object]) -> str:
    return "".join(["[", *(f"\n    {item!r}," for item in items), "\n]"])
