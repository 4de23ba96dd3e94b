"""Each setting of ssh_config that concerns trust, identity or the route is honoured, or refused by name."""

from __future__ import annotations

import asyncio
import shutil
import socket
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from types import SimpleNamespace

import paramiko
import pytest

from raftstorm.harness.backends.control.ssh_keys import generate, private_text, public_text
from raftstorm.harness.backends.control.ssh_login import connect_and_log_in
from raftstorm.harness.backends.ssh.connections import HostConnections
from raftstorm.harness.backends.ssh.inventory import private_key, read_inventory
from raftstorm.harness.errors import BadInput, CannotRun

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(not all(map(shutil.which, ("ssh", "ssh-keygen", "ssh-agent"))), reason="ssh is not installed"),
]
HOST_KEY, OTHER_KEY = generate(), generate()


@pytest.fixture(autouse=True)
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    (tmp_path / "known").write_text(f"127.0.0.1 {public_text(HOST_KEY)}\n")
    (tmp_path / "host.pub").write_text(f"# revoked\n{public_text(HOST_KEY)} a comment\n")
    (tmp_path / "other.pub").write_text(f"{public_text(OTHER_KEY)}\n")


def read_host(tmp_path, *lines, settings=""):
    config = ["Host db", *lines, "HostName 127.0.0.1", f"UserKnownHostsFile {tmp_path}/known", "IdentityFile id"]
    (tmp_path / "config").write_text("\n".join(config))
    (tmp_path / "hosts.toml").write_text(f'ssh-config = "config"\n[[host]]\nname = "db"\n{settings}')
    return read_inventory(str(tmp_path / "hosts.toml")).hosts[0]


def keygen(*arguments):
    subprocess.run(["ssh-keygen", "-q", *arguments], check=True, capture_output=True)


@pytest.mark.parametrize("is_binary", [False, True])
def test_a_revoked_key_is_not_trusted(tmp_path, is_binary):
    suffix = ".krl" if is_binary else ".pub"
    for name in ("host", "other"):
        keygen("-k", "-f", f"{name}.krl", f"{name}.pub")
    assert read_host(tmp_path, f"RevokedHostKeys other{suffix}").host_keys == (HOST_KEY,)
    for settings in ("", f'host-key = "{public_text(HOST_KEY)}"'):
        with pytest.raises(BadInput, match="is revoked"):
            read_host(tmp_path, f"RevokedHostKeys host{suffix}", settings=settings)


def test_the_key_of_a_jump_host_may_be_revoked(tmp_path):
    with pytest.raises(BadInput, match="is revoked"):
        read_host(tmp_path, "ProxyJump gate", "Host gate", "RevokedHostKeys host.pub", "Host *")


@pytest.mark.parametrize(
    "line",
    [
        "RevokedHostKeys missing",
        "RevokedHostKeys hosts.toml",
        "CertificateFile hosts.toml",
        "IdentityFile key-%z",
        "IdentityFile ${NOT_SET_ANYWHERE}/key",
        "HostKeyAlgorithms ssh-ed25519",
        "Ciphers chacha20-poly1305@openssh.com",
        "KnownHostsCommand /bin/true",
        "PKCS11Provider /usr/lib/card.so",
        "BindInterface lo",
        "RemoteCommand sudo -i",
        "PubkeyAuthentication no",
        "PreferredAuthentications password",
    ],
)
def test_what_cannot_be_honoured_is_refused_by_name(tmp_path, line):
    with pytest.raises(BadInput, match=line.split()[0]):
        read_host(tmp_path, line)


def test_the_hash_of_a_connection_is_that_of_ssh(tmp_path):
    name = read_host(tmp_path, "IdentityAgent key-%C").agent_socket  # ssh expands this setting itself
    (tmp_path / name).write_text(private_text(OTHER_KEY))
    assert read_host(tmp_path, "IdentityFile key-%C").identities == (OTHER_KEY,)


class Server(paramiko.ServerInterface):
    def __init__(self, seen):
        self.seen = seen

    def get_allowed_auths(self, username):
        return "publickey"

    def check_auth_publickey(self, username, key):
        self.seen.key = key
        return paramiko.AUTH_SUCCESSFUL


def log_in(tmp_path, *lines):
    """Logs in to a server that accepts any key, and returns what it saw."""
    seen = SimpleNamespace()

    def serve():
        with suppress(OSError):
            connection, (seen.source, _) = listener.accept()
            with paramiko.Transport(connection) as transport:
                transport.add_server_key(HOST_KEY)
                transport.start_server(server=Server(seen))
                transport.join()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        host = read_host(tmp_path, f"Port {listener.getsockname()[1]}", *lines)
        connections = HostConnections([host])
        server = threading.Thread(target=serve, daemon=True)
        server.start()
        try:
            transport, _ = connect_and_log_in(connections._endpoint(host), time.monotonic() + 60)
            seen.cipher, seen.mac = transport.local_cipher, transport.local_mac
            transport.close()
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            asyncio.run(connections.close())
            server.join()
    return seen


@contextmanager
def agent_with(key_file):
    """Yields the socket, whose path is relative because it must be short."""
    with subprocess.Popen(["ssh-agent", "-D", "-a", "agent"], stdout=subprocess.PIPE) as agent:
        try:
            agent.stdout.readline()
            subprocess.run([shutil.which("ssh-add"), "-q", key_file], env={"SSH_AUTH_SOCK": "agent"}, check=True)
            yield "agent"
        finally:
            agent.terminate()


def test_the_connection_has_the_configured_source_and_algorithms(tmp_path):
    keygen("-t", "ed25519", "-N", "", "-f", "id")
    seen = log_in(tmp_path, "BindAddress 127.0.0.2", "Ciphers aes256-ctr", "MACs hmac-sha2-512", "AddressFamily inet")
    assert (seen.source, seen.cipher, seen.mac) == ("127.0.0.2", "aes256-ctr", "hmac-sha2-512")
    with pytest.raises(socket.gaierror):
        log_in(tmp_path, "AddressFamily inet6")
    with pytest.raises(CannotRun, match="PubkeyAcceptedAlgorithms"):
        log_in(tmp_path, "PubkeyAcceptedAlgorithms rsa-sha2-512")


def test_the_configured_agent_is_used(tmp_path, monkeypatch):
    keygen("-t", "ed25519", "-N", "", "-f", "held")
    with agent_with("held") as path:
        monkeypatch.setenv("OTHER_AGENT", path)
        for agent in (path, "$OTHER_AGENT"):
            assert log_in(tmp_path, f"IdentityAgent {agent}").key == paramiko.PKey.from_path("held")
        monkeypatch.setenv("SSH_AUTH_SOCK", path)
        with pytest.raises(CannotRun, match="no SSH agent holds one"):
            log_in(tmp_path, "IdentityAgent none")


@pytest.mark.parametrize("key_type", ["ed25519", "ecdsa", "rsa"])
def test_a_key_presents_its_certificate(tmp_path, key_type):
    keygen("-t", "ed25519", "-N", "", "-f", "authority")
    keygen("-t", key_type, *(["-b", "2048"] if key_type == "rsa" else []), "-N", "", "-f", "id")
    keygen("-s", "authority", "-I", "test", "id.pub")
    certificate = (tmp_path / "id-cert.pub").rename(tmp_path / "db.cert")
    expected = paramiko.PublicBlob.from_file(str(certificate))
    assert log_in(tmp_path, "CertificateFile %n.cert").key.public_blob == expected
    (tmp_path / "id").rename(tmp_path / "held")
    private_key.cache_clear()
    with agent_with("held") as path:
        assert log_in(tmp_path, "CertificateFile %n.cert", f"IdentityAgent {path}").key.public_blob == expected
