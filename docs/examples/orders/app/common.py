"""What the services share: a JSON server, and small clients for PostgreSQL and NATS JetStream."""

import json
import logging
import os
import socket
import uuid
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2

MISTAKE = os.environ.get("MISTAKE", "none")
TIMEOUT_S = 1
logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
log = logging.getLogger()
_idle = []


@contextmanager
def transaction():
    try:
        db = _idle.pop()
    except IndexError:
        db = psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=2, tcp_user_timeout=2000)
    with db, db.cursor() as cursor:
        yield cursor
    _idle.append(db)  # a connection that has failed is not used again


class Broker:
    """One connection to NATS, with one request at a time. Debian 12 has no client library for Python."""

    def __enter__(self):
        host, port = os.environ["BROKER"].split(":")
        self.socket = socket.create_connection((host, int(port)), 2 * TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input, self.inbox = self.socket.makefile("rb"), f"inbox.{uuid.uuid4().hex}"
        self.socket.sendall(f'CONNECT {{"verbose": false, "headers": true}}\r\nSUB {self.inbox} 1\r\n'.encode())
        return self

    def __exit__(self, *error):
        self.input.close()
        self.socket.close()

    def request(self, subject, body=""):
        """Returns the response and the subject that acknowledges it, or two Nones if there is no message."""
        self.socket.sendall(f"PUB {subject} {self.inbox} {len(body)}\r\n{body}\r\n".encode())
        while words := self.input.readline().decode().split():
            if words[0] == "PING":
                self.socket.sendall(b"PONG\r\n")
            elif words[0] in ("MSG", "HMSG"):
                payload = self.input.read(int(words[-1]) + 2).strip()
                return (json.loads(payload or "{}"), words[3]) if words[0] == "MSG" else (None, None)
        raise ConnectionError("the broker closed the connection")

    def call(self, subject, body=""):
        response, _ = self.request(subject, body)
        if response is None or "error" in response:
            raise ConnectionError(f"the broker responded with {response}")
        return response


def serve(port, handle):
    """`handle` takes a path, a JSON body and an idempotency key, and returns a status and a JSON body."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version, wbufsize = "HTTP/1.1", -1

        def do_GET(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            try:
                status, result = handle(self.path, json.loads(body or "null"), self.headers["Idempotency-Key"])
            except (OSError, ValueError, psycopg2.Error) as error:
                log.warning("request failed: %r", error)
                status, result = 503, "try again"
            response = json.dumps(result).encode()
            self.send_response_only(status)
            self.send_header("Content-Length", len(response))
            self.end_headers()
            self.wfile.write(response)

        do_POST = do_GET

    class Server(ThreadingHTTPServer):
        request_queue_size = 128

        def handle_error(self, request, address):
            log.warning("the caller has disconnected")

    Server(("", port), Handler).serve_forever()
