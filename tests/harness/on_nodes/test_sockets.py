import socket

from raftstorm.harness.on_nodes import sockets

ROWS = """\
0: 0100000A:E6B6 0200000A:1B58 01 00000060:00000000 01:000004B0 00000006
1: 0000000000000000FFFF00000100000A:1B58 0000000000000000FFFF00000300000A:B308 01 000000CA:00000000 01:00001838 00000009
2: 0100000A:C8CC 0400000A:1B58 02 00000001:00000000 01:00000136 00000005
3: 0100000A:E6B8 0500000A:1B58 01 00000060:00000000 01:00000040 00000003
4: 0100000A:9A3E 0600000A:1B58 04 000000C1:00000000 01:000007D0 00000007
5: 0100000A:E6BC 0800000A:1B58 01 00000000:00000000 00:00000000 00000000
6: 0100000A:9C10 0900000A:1B58 04 00014811:00000000 01:00001400 00000008"""


def test_a_socket_with_many_retransmissions_has_backed_off_if_it_is_open_or_has_much_left(monkeypatch):
    monkeypatch.setattr(sockets, "_rows", lambda tables: [("tcp", row.split()) for row in ROWS.splitlines()])
    assert sockets.backed_off_peers() == ["10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.9"]


def test_a_port_counts_only_once_it_listens():
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        _, port = server.getsockname()
        assert not sockets.is_listening([port])
        server.listen()
        assert sockets.is_listening([1, port])
