"""The log mirror forwards a line at once from an engine behind TLS, which sends it in one record with its header."""

import shutil
import socket
import ssl
import struct
import subprocess
import threading
from contextlib import suppress

import pytest

from raftstorm.harness.backends.compose.log_mirror import _forward


@pytest.mark.processes
@pytest.mark.skipif(shutil.which("openssl") is None, reason="needs openssl")
def test_no_line_waits_in_the_tls_buffer(tmp_path):
    create = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=engine -keyout key.pem -out cert.pem"
    subprocess.run(create.split(), cwd=tmp_path, check=True, capture_output=True)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    client = ssl.create_default_context(cafile=tmp_path / "cert.pem")
    (near, far), (sink, holder) = socket.socketpair(), socket.socketpair()

    def mirror():
        with client.wrap_socket(near, server_hostname="engine") as output, suppress(EOFError):
            _forward(output, sink, tty=False)

    thread = threading.Thread(target=mirror, daemon=True)
    thread.start()
    holder.settimeout(20)
    with sink, holder:
        with server.wrap_socket(far, server_side=True) as engine, holder.makefile("rb") as mirrored:
            engine.sendall(b"".join(struct.pack(">BxxxL", 1, 4) + line for line in (b"one\n", b"two\n")))
            assert [mirrored.readline(), mirrored.readline()] == [b"one\n", b"two\n"]
        thread.join()
