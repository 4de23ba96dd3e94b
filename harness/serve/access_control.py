"""Access control and security headers for the web server.

Unknown host names are refused to prevent DNS rebinding, and cross-origin POSTs to prevent request forgery. A server
that other machines can reach requires a token, in a header or in a link that sets a cookie.

User text is escaped. As a second defence, the content security policy allows only our own scripts and resources.
"""

from __future__ import annotations

import hashlib
import ipaddress
import secrets
from collections.abc import Collection
from typing import Final
from urllib.parse import parse_qsl, urlencode

from starlette.datastructures import MutableHeaders
from starlette.requests import Request
from starlette.responses import PlainTextResponse, RedirectResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

PAGE_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; "
    "frame-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)
TOKEN: Final = "token"
COOKIE: Final = "raftstorm"
COOKIE_S: Final = 180 * 24 * 3600


class Guard:
    """Checks the host, token and origin of each request.

    IP addresses, the machine's `own_names` and the user's additional `names` are valid hosts. A `token` of None
    disables authentication.
    """

    def __init__(
        self, app: ASGIApp, *, names: Collection[str], token: str | None, own_names: Collection[str] = ()
    ) -> None:
        self._app = app
        self._names = {_host(name) for name in ("localhost", *own_names, *names)}
        self._proxies = {name.lower() for name in names}
        self._token = token
        self._cookie = None if token is None else hashlib.sha256(f"raftstorm cookie {token}".encode()).hexdigest()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return
        request = Request(scope, receive)
        response = self._check_host(request) or self._check_token(request) or self._check_origin(request)
        await (response or self._app)(scope, receive, _add_security_headers(send))

    def _check_host(self, request: Request) -> Response | None:
        name = _host(request.headers.get("host", ""))
        if name in self._names or _is_address(name):
            return None
        return PlainTextResponse(
            f"Unknown host name {name!r}. To allow it, start the server with --name {name}\n",
            421,
        )

    def _check_token(self, request: Request) -> Response | None:
        if self._token is None or self._cookie is None:
            return None
        if TOKEN in request.query_params:
            if _secrets_match(request.query_params[TOKEN], self._token):
                return _log_in(request, self._cookie)
        elif self._is_authenticated(request, self._token, self._cookie):
            return None
        return PlainTextResponse(
            "A token is required: open the link that the server printed at startup, "
            "or send the header Authorization: Bearer TOKEN.\n",
            401,
            {"WWW-Authenticate": "Bearer"},
        )

    def _is_authenticated(self, request: Request, token: str, cookie: str) -> bool:
        sent = request.headers.get("authorization", "")
        return _secrets_match(request.cookies.get(_cookie_name(request), ""), cookie) or _secrets_match(
            sent, f"Bearer {token}"
        )

    def _check_origin(self, request: Request) -> Response | None:
        """Refuses cross-origin writes. A request with neither header does not come from a browser."""
        if request.method in ("GET", "HEAD"):
            return None
        site, origin = request.headers.get("sec-fetch-site"), request.headers.get("origin")
        if site == "same-origin" or (site is None and origin is None):
            return None
        if site is None and origin is not None:
            source, target = origin.partition("://")[2].lower(), request.headers.get("host", "").lower()
            via_proxy = source in self._proxies and _host(source) != _host(target)  # the proxy has rewritten Host
            if source == target or via_proxy:
                return None
        return PlainTextResponse("Cross-origin requests are not allowed.\n", 403)


def _host(header: str) -> str:
    """Returns the normalized host name without its port."""
    name = header[1:].partition("]")[0] if header.startswith("[") else header.rpartition(":")[0] or header
    return name.lower().rstrip(".")


def _is_address(name: str) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True


def _secrets_match(one: str, other: str) -> bool:
    return secrets.compare_digest(one.encode("utf-8", "replace"), other.encode("utf-8", "replace"))


def _cookie_name(request: Request) -> str:
    """Returns the name of the authentication cookie.

    It includes the port, since browsers share cookies between all ports of a host."""
    return f"{COOKIE}-{request.url.port or 0}"


def _log_in(request: Request, cookie: str) -> Response:
    """Sets the cookie and redirects to the URL without the token, to keep it out of bookmarks."""
    rest = urlencode([(name, value) for name, value in parse_qsl(request.url.query) if name != TOKEN])
    response = RedirectResponse(f"?{rest}" if rest else request.url.path.rpartition("/")[2] or "./", 303)
    response.set_cookie(_cookie_name(request), cookie, COOKIE_S, httponly=True, samesite="lax")
    return response


def _add_security_headers(send: Send) -> Send:
    async def send_with_headers(message: Message) -> None:
        if message["type"] == "http.response.start":
            headers = MutableHeaders(scope=message)
            headers.setdefault("Content-Security-Policy", PAGE_POLICY)
            headers.setdefault("Cache-Control", "no-cache")
            headers["X-Content-Type-Options"] = "nosniff"
            headers["Referrer-Policy"] = "same-origin"
        await send(message)

    return send_with_headers
