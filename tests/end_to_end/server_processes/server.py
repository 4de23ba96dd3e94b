"""`server.py WAY PORT TOKEN [DIRECTORY]`: a server of unique ids, which hides from the harness in one way.

TOKEN only appears in its command line, where tests look for it. With a directory, it is a service with files there."""

import ctypes
import os
import socket
import sys
from contextlib import suppress
from pathlib import Path

way, port, _, *directory = sys.argv[1:]
if way == "forking":
    if os.fork():
        os._exit(0)
    os.setsid()
if way != "plain":  # as setproctitle does
    begin, end = map(int, Path("/proc/self/stat").read_text().rpartition(")")[2].split()[47:49])
    ctypes.memset(begin, 0, end - begin)
listener = socket.create_server(("127.0.0.1" if port != "8000" else "", int(port)))
if directory:
    Path(directory[0], "pid").write_text(str(os.getpid()))
    Path(directory[0], "data", "file").write_text("data")
    with Path(directory[0], "log").open("a") as log:
        print("started with", Path(directory[0], "settings").read_text(), file=log)
if way == "forking" and not os.fork():  # a worker that is neither a descendant of the main process nor in its session
    os.setsid()
    if os.fork():
        os._exit(0)
while True:
    with suppress(OSError), listener.accept()[0] as connection:
        connection.sendall(os.urandom(7))
