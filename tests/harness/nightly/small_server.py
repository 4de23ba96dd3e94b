"""A team's repository in the working directory: a one-node store, its client and a night.toml."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from tests.harness.nightly.repository import git
from tests.harness.systems.custom import dictionary

SERVER = """\
import os, socketserver, sqlite3, sys, threading, xmlrpc.server
# START
restarted = os.path.exists(sys.argv[2] + "/db")
db, lock = sqlite3.connect(sys.argv[2] + "/db", isolation_level=None, check_same_thread=False), threading.Lock()
db.executescript("PRAGMA synchronous = OFF; CREATE TABLE IF NOT EXISTS kv (key PRIMARY KEY, value)")
def read(key):
    # READ
    with lock: return next((value for value, in db.execute("SELECT value FROM kv WHERE key = ?", [key])), None)
def write(key, value):
    with lock: db.execute("REPLACE INTO kv VALUES (?, ?)", [key, value])
class Server(socketserver.ThreadingMixIn, xmlrpc.server.SimpleXMLRPCServer):
    request_queue_size = 64
    def handle_error(self, request, address): pass
server = Server((sys.argv[3], int(sys.argv[1])), logRequests=False, allow_none=True)
server.register_function(read)
server.register_function(write)
server.serve_forever()
"""
CLIENT = Path(dictionary.__file__).read_text().partition("class Dictionary(")[0]
LOCAL_SYSTEM = """
class Kv(ClientSystem):
    program = "kv"

    async def start(self, node):
        return await start_server(node, ["kv", str(node.layout.client_port), node.layout.data, "127.0.0.1"])


SYSTEM = Kv(DictionaryClient)
"""
CELL = {"name": "kv", "system": "system.py", "workload": "register", "runs": 1, "time_limit": 1, "concurrency": 4}


def create_local(**cell) -> str:
    """The server is an executable that git ignores, and that the cell builds."""
    files = {"system.py": CLIENT + LOCAL_SYSTEM, "server.py": f"#!{sys.executable}\n{SERVER}", ".gitignore": "/kv\n"}
    local = {"cluster": "local", "nodes": 1, "server": "kv", "build": "cp server.py kv", "nemesis": "none"}
    return _create(files, local | cell)


def create_compose(image: str, **cell) -> str:
    command = ["python3", "/server.py", "8080", "/tmp", "0.0.0.0"]
    files = {
        "system.py": CLIENT,
        "server.py": SERVER,
        "Dockerfile": f"FROM {image}\nCOPY server.py /server.py\n",
        "compose.yml": json.dumps({"services": {"db": {"build": ".", "command": command, "expose": [8080]}}}),
    }
    return _create(files, {"compose": "compose.yml", "nemesis": "none"} | cell)


def _create(files, cell) -> str:
    lines = [f"{name.replace('_', '-')} = {json.dumps(value)}" for name, value in (CELL | cell).items() if value]
    files |= {"night.toml": "\n".join(["[[cell]]", *lines, ""]), "raftstorm-requirements.txt": ""}
    for name, text in files.items():
        Path(name).write_text(text)
    git("init", "--quiet")
    git("add", *files)
    return change("Add the server")


def change(subject: str, old: str = "", new: str = "") -> str:
    """Commits a change to the server, by default a comment."""
    text = Path("server.py").read_text()
    assert old in text
    Path("server.py").write_text(text.replace(old, new) if old else f"{text}# {subject}\n")
    git("commit", "--all", "--message", subject)
    return git("rev-parse", "HEAD")
