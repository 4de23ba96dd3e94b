"""Copies a service's output, as it appears, to a file in its holder, where a trigger can watch it.

The engine keeps a container's output to itself. A thread attaches to the container, and forwards what it reads to a
`cat` in the holder. It does not use the event loop, whose delay under load would add to that of every trigger. The
engine ends an attachment when the container stops, and accepts the next one before it starts again, so the first lines
of a restart are not missed. The thread ends with the holder.
"""

from __future__ import annotations

import select
import ssl
import struct
import threading
from contextlib import closing, suppress
from typing import Any, Final

import docker

PATH: Final = "/var/tmp/raftstorm-service.log"
RETRY_INTERVAL_S: Final = 0.02
_FRAME_HEADER: Final = struct.Struct(">BxxxL")
"""The stream and the length of the data that follows."""
_OUTPUT: Final = {"stdout": 1, "stderr": 1, "stream": 1}


def start_mirror(api: docker.APIClient, container: str) -> threading.Thread:
    """Returns once the container's output is being copied to `PATH`. Raises the errors of the Docker library."""
    inspected = api.inspect_container(container)
    holder = inspected["HostConfig"]["PidMode"].removeprefix("container:")
    copier = api.exec_create(holder, ["sh", "-c", f"exec cat >> {PATH}"], stdin=True)
    sink = api.exec_start(copier["Id"], socket=True)
    output = api.attach_socket(container, _OUTPUT)
    is_podman = any("Podman" in each["Name"] for each in api.version().get("Components") or ())
    arguments = (api, container, output, sink, inspected["Config"]["Tty"], is_podman)
    thread = threading.Thread(target=_mirror, args=arguments, name=f"log-{container}", daemon=True)
    thread.start()
    return thread


def _mirror(api: docker.APIClient, container: str, output: Any, sink: Any, tty: bool, is_podman: bool) -> None:
    with suppress(OSError), closing(_raw(sink)), closing(sink):
        while True:
            if output is not None:
                with suppress(EOFError), closing(_raw(output)), closing(output):
                    _forward(output, sink, tty)
            if select.select([sink], [], [], RETRY_INTERVAL_S)[0]:  # `cat` prints nothing, so it has ended
                return
            try:
                output = _attach_again(api, container, is_podman)
            except docker.errors.DockerException:  # it is being replaced, or the cluster is being removed
                output = None


def _attach_again(api: docker.APIClient, container: str, is_podman: bool) -> Any:
    """Returns None while Podman's container is stopped, because attaching would reset its exit code.

    The first lines of a restart may therefore be missed there."""
    if is_podman and not api.inspect_container(container)["State"]["Running"]:
        return None
    return api.attach_socket(container, _OUTPUT)


def _forward(output: Any, sink: Any, tty: bool) -> None:
    """Returns when either side ends."""
    while _is_buffered(output) or sink not in select.select([output, sink], [], [])[0]:
        data = _raw(output).recv(4096) if tty else _read_frame(_raw(output))
        if not data:
            return
        _raw(sink).sendall(data)


def _read_frame(output: Any) -> bytes:
    _, size = _FRAME_HEADER.unpack(_read_exactly(output, _FRAME_HEADER.size))
    return _read_exactly(output, size)


def _read_exactly(output: Any, size: int) -> bytes:
    """Raises EOFError. The library's function polls before each read, and so misses what TLS has buffered."""
    data = b""
    while len(data) < size:
        if not (more := output.recv(size - len(data))):
            raise EOFError
        data += more
    return data


def _is_buffered(connection: Any) -> bool:
    """TLS decrypts whole records, and `select` does not see the part of one that has not been read."""
    raw = _raw(connection)
    return isinstance(raw, ssl.SSLSocket) and raw.pending() > 0


def _raw(connection: Any) -> Any:
    """The library wraps a plain socket in a read-only file."""
    return getattr(connection, "_sock", connection)
