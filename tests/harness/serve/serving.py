"""Runs the web server in a thread and sends it requests without a browser."""

from __future__ import annotations

import http.client
import socket
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode

import uvicorn

from raftstorm.harness.serve.run_store import RunStore
from raftstorm.harness.serve.server import application


class Response(NamedTuple):
    status: int
    text: str
    headers: Mapping[str, str]


class Served(NamedTuple):
    port: int

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/"

    def get(self, path: str, **headers: str) -> Response:
        return self.request("GET", path, None, headers)

    def post(self, path: str, fields: Mapping[str, Any], **headers: str) -> Response:
        return self.request("POST", path, urlencode(fields).encode(), headers)

    def request(self, method: str, path: str, body: bytes | None, headers: Mapping[str, str]) -> Response:
        """Sends the path verbatim, without normalizing it. Underscores in header names become dashes."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        named = {"Host": f"127.0.0.1:{self.port}"} | {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(method, path, body, named)
        response = connection.getresponse()
        result = Response(
            response.status, response.read().decode(), {name.lower(): value for name, value in response.getheaders()}
        )
        connection.close()
        return result


@contextmanager
def served(runs: Path, **options: Any) -> Iterator[Served]:
    app = application(RunStore(runs, runs.parent / "nights"), **options)
    with socket.create_server(("127.0.0.1", 0)) as listening:
        config = uvicorn.Config(app, lifespan="off", ws="none", log_config=None, timeout_graceful_shutdown=1)
        server = uvicorn.Server(config)
        thread = threading.Thread(target=server.run, kwargs={"sockets": [listening]})
        thread.start()
        try:
            while not server.started:
                time.sleep(0.01)
            yield Served(listening.getsockname()[1])
        finally:
            server.should_exit = True
            thread.join()
