"""raftctl against a real node, and against unreachable or broken servers."""

from __future__ import annotations

import json
import shlex
import socket
import threading
from pathlib import Path

import pytest

from raftstorm.node_image import raftctl
from tests.node_image.runtime.cluster import loopback, nodes

EXCHANGES: list[tuple[str, int, dict[str, object]]] = [
    ("write a 5", 0, {"ok": True}),
    ("read a", 0, {"ok": True, "value": 5}),
    ("read a --mode stale", 0, {"ok": True, "value": 5}),
    ("read a --mode sequential --min-index 1", 0, {"ok": True, "value": 5}),
    ("cas a 5 '{\"b\": 1}' --session s --seq 1", 0, {"ok": True, "matched": True}),
    ("cas a 5 text", 0, {"ok": True, "matched": False, "value": {"b": 1}}),
    ("write a text", 0, {"ok": True}),
    ("read a --mode lease", 0, {"ok": True, "value": "text"}),
    ("write a 1 --session t --seq 2", 1, {"ok": False, "error": "session-expired"}),
    ("write a 1 --session s --seq 0", 1, {"ok": False, "error": "bad-request"}),
    ("write a null", 0, {"ok": True}),
    ("read a b", 0, {"ok": True, "value": [None, None]}),
    ("write brief 1 --ttl-ms 600000", 0, {"ok": True}),
    ("set-add s x --session u --seq 1", 0, {"ok": True}),
    ("set-add s 2", 0, {"ok": True}),
    ("set-remove s x", 0, {"ok": True}),
    ("read s", 0, {"ok": True, "value": [2]}),
    ("read s --contains x", 0, {"ok": True, "value": False}),
    ("counter-add n 3", 0, {"ok": True}),
    ("counter-add n -- -1", 0, {"ok": True}),
    ("enqueue q 1", 0, {"ok": True}),
    ("enqueue q two", 0, {"ok": True}),
    ("dequeue q", 0, {"ok": True, "value": 1}),
    ("drain q", 0, {"ok": True, "value": ["two"]}),
    ("acquire l --ttl-ms 600000", 0, {"ok": True}),
    ("acquire l", 1, {"ok": False, "error": "held"}),
    ("release l 1", 1, {"ok": False, "error": "not-held"}),
    ("generate", 0, {"ok": True}),
    (
        """txn '["r", "n", null]' '["add", "n", 5]' '["r", "n", null]'""",
        0,
        {"value": [["r", "n", 2], ["add", "n", 5], ["r", "n", 7]]},
    ),
    ("""txn '["at-least", "n", 8]'""", 1, {"ok": False, "error": "condition-failed"}),
    ("txn nonsense", 1, {"ok": False, "error": "bad-request"}),
    ("enqueue n 1", 1, {"ok": False, "error": "wrong-type"}),
    ("status", 0, {"ok": True, "node": "n1", "role": "leader"}),
    ("state", 0, {"ok": True}),
    ("members", 0, {"ok": True, "leader": "n1", "voters": ["n1"], "outgoing": [], "learners": []}),
    ("reconfigure n1", 0, {"ok": True, "voters": ["n1"], "learners": []}),
    ("reconfigure n1 n2", 1, {"ok": False, "error": "bad-request"}),
    ("reconfigure n1 --learners n1", 1, {"ok": False, "error": "bad-request"}),
    ("transfer n2", 1, {"ok": False, "error": "bad-request"}),
]


def run(address: str, command: str) -> int:
    return raftctl.main(["--connect", address, "--timeout", "5", *shlex.split(command)])


@pytest.mark.processes
def test_commands(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    # The lease is as short as the election timeout, and must outlast a stall of a busy machine.
    with nodes(tmp_path, count=1, election_timeout_s=2) as alone:
        node = alone.leader()
        for command, code, expected in EXCHANGES:
            assert run(f"{node.host}:{node.port}", command) == code
            response = json.loads(capsys.readouterr().out)
            assert {name: response.get(name) for name in expected} == expected


def test_connection_refused(capsys: pytest.CaptureFixture[str]) -> None:
    with socket.create_server((loopback(3), 0)) as listener:
        port = listener.getsockname()[1]
    assert run(f"{loopback(3)}:{port}", "read a") == raftctl.EXIT_UNREACHABLE
    assert capsys.readouterr().err == f"raftctl: cannot connect to {loopback(3)}:{port}: Connection refused\n"


@pytest.mark.parametrize(
    ("greeting", "command", "code", "message"),
    [
        (b"", "write a 1", raftctl.EXIT_UNREACHABLE, "no raftstorm greeting"),
        (b"HTTP/1.1 400\r\n", "write a 1", raftctl.EXIT_UNREACHABLE, "no raftstorm greeting"),
        (b'{"hello": "raftstorm"}\n', "write a 1", raftctl.EXIT_UNKNOWN, "it may have happened"),
        (b'{"hello": "raftstorm"}\n', "read a", raftctl.EXIT_REFUSED, "no response"),
    ],
)
def test_server_closes_the_connection(
    capsys: pytest.CaptureFixture[str], greeting: bytes, command: str, code: int, message: str
) -> None:
    with socket.create_server((loopback(3), 0)) as listener:
        thread = threading.Thread(target=_send_and_close, args=(listener, greeting))
        thread.start()
        assert run(f"{loopback(3)}:{listener.getsockname()[1]}", command) == code
        thread.join()
    assert message in capsys.readouterr().err


def _send_and_close(listener: socket.socket, greeting: bytes) -> None:
    connection, _ = listener.accept()
    with connection:
        connection.sendall(greeting)
