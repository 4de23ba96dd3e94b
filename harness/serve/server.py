"""Opens the listening socket and runs the web server."""

from __future__ import annotations

import errno
import ipaddress
import secrets
import socket
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final

import uvicorn

from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.serve.app import application
from raftstorm.harness.serve.run_store import RunStore

SHUTDOWN_TIMEOUT_S: Final = 1
"""Keeps shutdown short, since live pages never close their connections."""


def listen(host: str, port: int) -> socket.socket:
    try:
        family, *_, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)[0]
        return socket.create_server(address, family=family)
    except (OSError, UnicodeError, OverflowError) as error:
        if getattr(error, "errno", None) == errno.EADDRINUSE:
            raise CannotRun(f"Port {port} on {host} is in use: choose another one with --port.") from error
        raise CannotRun(f"Cannot listen on {host}, port {port}: {error}.") from error


def is_loopback(listener: socket.socket) -> bool:
    return ipaddress.ip_address(listener.getsockname()[0]).is_loopback


def serve(
    listener: socket.socket,
    store: RunStore,
    *,
    host: str,
    names: Collection[str],
    token: str | None,
    echo: Callable[[str], None],
) -> None:
    """Serves until Ctrl-C. Generates a token if none is given and other machines can connect."""
    if token is not None and not token.strip():
        raise BadInput("The token must not be empty.")
    if token is None and not is_loopback(listener):
        token = secrets.token_urlsafe(24)
    echo(f"{link(host, listener.getsockname()[1], token)}   (press Ctrl-C to stop)")
    app = application(store, names=names, own_names=[host, socket.gethostname()], token=token)
    config = uvicorn.Config(
        app,
        lifespan="off",
        ws="none",
        log_config=None,
        access_log=False,
        server_header=False,
        proxy_headers=False,
        timeout_graceful_shutdown=SHUTDOWN_TIMEOUT_S,
    )
    with suppress(KeyboardInterrupt):
        uvicorn.Server(config).run(sockets=[listener])


def link(host: str, port: int, token: str | None) -> str:
    """Returns the URL to open. A wildcard address is replaced with the host name."""
    with suppress(ValueError):
        address = ipaddress.ip_address(host)
        host = socket.gethostname() if address.is_unspecified else f"[{host}]" if address.version == 6 else host
    return f"http://{host}:{port}/{'' if token is None else f'?token={token}'}"
