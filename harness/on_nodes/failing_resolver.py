"""Responds to every DNS query with SERVFAIL. It prints its UDP port on 127.0.0.11, and goes on in the background.

It stands in for the outside name servers of a blocked service. If Docker Engine 20.10 reaches none of them, its own
resolver never responds, and a lookup takes ten seconds to fail. MySQL, which looks up each client, then serves nobody.
"""

import os
import socket

ADDRESS = "127.0.0.11"
"""The engine's resolver already has ports here, so no service expects to have this address to itself."""
SERVFAIL = b"\x81\x82"
"""The flags of a response to a recursive query that has failed (RFC 1035, 4.1.1)."""
MAX_QUERY_BYTES = 4096


def serve(listener: socket.socket) -> None:
    while True:
        query, sender = listener.recvfrom(MAX_QUERY_BYTES)
        listener.sendto(query[:2] + SERVFAIL + query[4:], sender)


def main() -> None:
    listener = socket.socket(type=socket.SOCK_DGRAM)
    listener.bind((ADDRESS, 0))
    print(listener.getsockname()[1], flush=True)
    if os.fork() == 0:
        os.closerange(0, 3)  # the shell waits for the end of the output
        serve(listener)


if __name__ == "__main__":
    main()
