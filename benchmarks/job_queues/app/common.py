"""What the services share: the settings, a JSON server, and the work that a job does."""

import json
import os
import signal
import socket
import sys
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

REQUEUE = os.environ.get("REQUEUE") != "no"
"""Whether to use the library's setting that runs a job again if its worker dies."""
TCP_TIMEOUTS = os.environ.get("TCP_TIMEOUTS") != "no"
"""Whether a connection ends once its other end has been silent for six seconds."""

DATABASE_URL = f"postgresql://postgres@{os.environ.get('DATABASE_HOST', 'postgres')}/postgres"
REDIS_URL = "redis://redis:6379/0"
REDIS_OPTIONS = {}
if TCP_TIMEOUTS:
    DATABASE_URL += "?connect_timeout=3&keepalives_idle=3&keepalives_interval=1&tcp_user_timeout=6000"
    REDIS_OPTIONS = {
        "socket_connect_timeout": 3,
        "socket_keepalive": True,
        "socket_keepalive_options": {socket.TCP_KEEPIDLE: 3, socket.TCP_KEEPINTVL: 1, socket.TCP_USER_TIMEOUT: 6000},
    }


def work(key, element):
    """Asks the ledger for a price, and then records the job there."""
    for method, path in (("GET", "/price"), ("POST", f"/{key}/{element}")):
        with closing(HTTPConnection("ledger", 9000, timeout=10)) as ledger:
            ledger.request(method, path)
            ledger.getresponse().read()


def serve(port, get, post):
    """Serves GET /KEY and POST /KEY/ELEMENT."""

    class Handler(BaseHTTPRequestHandler):
        wbufsize = -1

        def do_GET(self):
            self.respond(get, self.path[1:])

        def do_POST(self):
            _, key, element = self.path.split("/")
            self.respond(post, key, int(element))

        def respond(self, function, *arguments):
            try:
                status, result = 200, function(*arguments)
            except Exception as error:
                status, result = 503, repr(error)
            self.send_response_only(status)
            self.end_headers()
            self.wfile.write(json.dumps(result).encode())

    class Server(ThreadingHTTPServer):
        request_queue_size = 128

        def handle_error(self, request, address):
            """The caller has given up."""

    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    Server(("", port), Handler).serve_forever()
