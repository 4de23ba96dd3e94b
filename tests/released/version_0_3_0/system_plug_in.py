"""PySyncObj as a system under test: how to install it, start it and connect to it.

server.py, which runs on the nodes, keeps registers in a PySyncObj object and serves JSON lines on the client port.
Both it and PySyncObj are pure Python, so they are uploaded to the nodes as files, on any backend.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Indefinite, Response, Status
from raftstorm.harness.shell.server import start_server
from raftstorm.harness.systems.base_system import BaseSystem
from raftstorm.harness.systems.line_session import LineSession
from raftstorm.harness.world import World

DEFINITE = {"QUEUE_FULL", "MISSING_LEADER", "NOT_LEADER", "DISCARDED", "REQUEST_DENIED"}
"""PySyncObj's errors for a command that is in no log, or was overwritten. With LEADER_CHANGED and UNKNOWN_OUTCOME,
the outcome is unknown."""


class Session(LineSession):
    async def read(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        """Linearizable reads go through the log; stale reads return the node's local state."""
        return Response(value=await self.call("read" if mode == "linearizable" else "look", key))

    async def write(self, key: str, value: Any) -> Response:
        await self.call("write", key, value)
        return Response(value=value)

    async def cas(self, key: str, expected: Any, new: Any) -> Response:
        matched, current = await self.call("cas", key, expected, new)
        return Response(value=current, matched=matched)

    async def call(self, *request: Any) -> Any:
        """Sends a request and returns its result. Raises Definite or Indefinite."""
        response = await self.exchange(json.dumps(request).encode(), json.loads)
        if "error" in response:
            raise (Definite if response["error"] in DEFINITE else Indefinite)(
                response["error"].lower().replace("_", "-")
            )
        return response["result"]


class PySyncObjSystem(BaseSystem):
    name = "pysyncobj"
    read_modes = ("linearizable", "stale")

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        for node in nodes:
            others = [other.peer_address for other in nodes if other is not node]
            peers = json.dumps({"self": node.peer_address, "others": others}).encode()
            await self.upload_code(node, {**code_files(), "peers.json": peers})

    async def start(self, node: Node) -> int:
        layout = node.layout
        listens = [layout.listen, str(layout.client_port), str(layout.peer_port)]
        return await start_server(node, [layout.python, "server.py", layout.data, *listens])

    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> Session:
        return Session(world, node, timeout_s=timeout_s, session=session)

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        session = self.connect(world, node, timeout_s=timeout_s, session="")
        try:
            return Status(id=node.name, **await session.call("status", ""))
        except (Definite, Indefinite):
            return None
        finally:
            session.close()


def code_files() -> dict[str, bytes]:
    """Returns the files of PySyncObj and the server, by path relative to the node's code directory."""
    spec = find_spec("pysyncobj")
    folder = Path(spec.origin).parent if spec is not None and spec.origin else Path()
    library = {f"pysyncobj/{path.name}": path.read_bytes() for path in folder.glob("*.py")}
    assert library, "PySyncObj is a dependency of this package"
    return {**library, "server.py": (Path(__file__).parent / "server.py").read_bytes()}


SYSTEM = PySyncObjSystem()
