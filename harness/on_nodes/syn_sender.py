"""`syn_sender.py HOST PORT,PEER_HOST,PEER_PORT...` sends a SYN on each of this host's established connections.

The peer responds with an ACK (RFC 5961), so a firewall rule gets a packet to reject even on an idle connection.
"""

import socket
import struct
import sys
import time

RESPONSE_WAIT_S = 0.1
SYN = 2


def segment(host: str, port: int, peer_host: str, peer_port: int) -> bytes:
    header = struct.pack("!HHIIBBH", port, peer_port, 0, 0, 5 << 4, SYN, 1024)
    pseudo_header = socket.inet_aton(host) + socket.inet_aton(peer_host) + struct.pack("!HH", socket.IPPROTO_TCP, 20)
    checksum = -sum(struct.unpack("!14H", pseudo_header + header)) % 0xFFFF
    return header + struct.pack("!HH", checksum, 0)


if __name__ == "__main__":
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP) as raw:
        raw.bind((sys.argv[1], 0))
        for connection in sys.argv[2:]:
            port, peer_host, peer_port = connection.split(",")
            raw.sendto(segment(sys.argv[1], int(port), peer_host, int(peer_port)), (peer_host, 0))
    time.sleep(RESPONSE_WAIT_S)
