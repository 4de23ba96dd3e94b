"""Usage: ledger.py FILE. Appends "KEY ELEMENT" lines to a file, and acknowledges them once they are synced.

Lines arrive by HTTP POST on port 9000, or by RELP on port 2514. GET /KEY lists a key's elements, and PUT /429 makes
every POST fail with that status until PUT /200.
"""

import json
import os
import signal
import socketserver
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

path, lock = Path(sys.argv[1]), threading.Lock()
file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
rows = [line.split() for line in path.read_text().splitlines()]


def record(text):
    lines = text.decode().strip().splitlines()
    with lock:
        os.write(file, "".join(f"{line}\n" for line in lines).encode())
        os.fsync(file)
        rows.extend(line.split()[:2] for line in lines)
        print("stored", ", ".join(" ".join(line.split()[:2]) for line in lines), flush=True)


class Http(BaseHTTPRequestHandler):
    status = 200

    def do_GET(self):
        self.respond(200, json.dumps([int(row[1]) for row in rows if row[0] == self.path[1:]]).encode())

    def do_POST(self):
        size, status = int(self.headers["Content-Length"]), Http.status
        if len(text := self.rfile.read(size)) == size:
            if status == 200:
                record(text)
            self.respond(status)

    def do_PUT(self):
        Http.status = int(self.path[1:])
        self.respond(200)

    def respond(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Relp(socketserver.StreamRequestHandler):
    def word(self):
        text = b""
        while (byte := self.rfile.read(1)) not in b" \n":
            text += byte
        return text

    def handle(self):
        while number := self.word():
            command, size = self.word(), int(self.word())
            text = self.rfile.read(size + 1) if size else b"\n"
            if not text.endswith(b"\n"):
                return
            if command == b"syslog":
                record(text)
            response = b"200 OK\nrelp_version=0\ncommands=syslog" if command == b"open" else b"200 OK"
            self.wfile.write(b"%s rsp %d %s\n" % (number, len(response), response))


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
socketserver.TCPServer.allow_reuse_address = True
socketserver.TCPServer.request_queue_size = 128
threading.Thread(target=socketserver.ThreadingTCPServer(("", 2514), Relp).serve_forever, daemon=True).start()
ThreadingHTTPServer(("", 9000), Http).serve_forever()
