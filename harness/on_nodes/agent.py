"""The agent: one resident process on each node, which calls the functions of this package for the harness.

Starting a shell and a few programs costs tens of milliseconds for each step of a fault, and a call here about one.
The harness sends this module to a new interpreter, and then they exchange lines of JSON on standard input and output:

    {MODULE: SOURCE, ...}              first, the modules of this package
    [ID, "MODULE:FUNCTION", [...]]     a request
    [ID, RESULT, ERROR]                its response. ERROR is null, or the message of the exception

Each request has a thread, so a function may wait for an event, such as the exit of a server. The agent exits at the end
of its input. It is no process of the server, so no fault reaches it, and the servers that it has started outlive it.
"""

from __future__ import annotations

import importlib
import json
import os
import sys
import threading
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import BinaryIO

READY = b"raftstorm agent ready\n"
"""Whatever precedes this line comes from the login shell, or is the reason why the agent could not start."""
NAME = "raftstorm-agent"
SWITCH_INTERVAL_S = 0.001
"""A thread that freezes a server, or times a ping, must not wait long for one that computes."""


class Sources:
    """Imports modules from their text (see importlib's finders and loaders)."""

    def __init__(self, texts: dict[str, str]) -> None:
        self._texts = texts

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in self._texts:
            return None
        is_package = any(other.startswith(f"{name}.") for other in self._texts)
        return ModuleSpec(name, self, is_package=is_package)  # type: ignore[arg-type]  # importlib.abc is slow to import

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        exec(compile(self._texts[module.__name__], module.__name__, "exec", dont_inherit=True), vars(module))


def serve(line: bytes, responses: BinaryIO, writing: threading.Lock) -> None:
    number, name, arguments = json.loads(line)
    module, _, function = name.partition(":")
    try:
        result = getattr(importlib.import_module(module), function)(*arguments)
        response = json.dumps([number, result, None])
    except OSError as error:
        response = json.dumps([number, None, str(error)])
    except Exception as error:
        response = json.dumps([number, None, f"{function} raised {error!r}"])
    with writing:
        responses.write(f"{response}\n".encode())
        responses.flush()


def main() -> None:
    requests = os.fdopen(os.dup(0), "rb")
    responses = os.fdopen(os.dup(1), "wb")
    sys.meta_path.insert(0, Sources(json.loads(requests.readline())))
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    with open("/proc/self/comm", "w") as name:
        name.write(NAME)
    nowhere = os.open(os.devnull, os.O_RDWR)
    for descriptor in range(3):  # a server that inherited them would keep the channel open
        os.dup2(nowhere, descriptor)
    responses.write(b"\n" + READY)
    responses.flush()
    writing = threading.Lock()
    for line in requests:
        threading.Thread(target=serve, args=(line, responses, writing), daemon=True).start()
    os._exit(0)


if __name__ == "__main__":
    main()
