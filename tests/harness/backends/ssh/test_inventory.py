"""Inventory parsing and its error messages."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import paramiko
import pytest

from raftstorm.harness.backends.control.ssh_keys import generate, private_text, public_text
from raftstorm.harness.backends.ssh import inventory as ssh_keys
from raftstorm.harness.backends.ssh.inventory import Inventory, read_inventory
from raftstorm.harness.errors import BadInput
from tests.paths import manual_page

DOCUMENTATION = manual_page("backends.md")
HOST_KEY = generate()
CLIENT_KEY = generate()
PINNED = f'host-key = "{public_text(HOST_KEY)}"\n'
N1 = '[[host]]\nname = "n1"\naddress = "10.0.0.1"\n'
N2 = '[[host]]\nname = "n2"\naddress = "10.0.0.2"\n'


def read(folder: Path, text: str) -> Inventory:
    path = folder / "hosts.toml"
    path.write_text(text)
    return read_inventory(str(path))


def test_defaults(tmp_path: Path) -> None:
    [host] = read(tmp_path, N1 + PINNED).hosts
    assert (host.user, host.port, host.become, host.as_root) == ("root", 22, "none", True)
    assert (host.peer_address, host.peer_port) == ("10.0.0.1", 7000)
    assert (host.client_host, host.client_host_port, host.client_port) == ("10.0.0.1", 8000, 8000)
    assert (host.host_keys, host.client_key, host.folder) == ((HOST_KEY,), None, None)


def test_hosts_override_top_level_settings(tmp_path: Path) -> None:
    (tmp_path / "id").write_text(private_text(CLIENT_KEY))
    shared = 'user = "raft"\nkey = "id"\nbecome = "sudo"\nport = 2222\nknown-hosts = "known"\nfolder = "/srv/storm"\n'
    (tmp_path / "known").write_text(f"[10.0.0.1]:2222 {public_text(HOST_KEY)}\n10.0.0.2 {public_text(HOST_KEY)}\n")
    own = 'user = "ann"\nbecome = "none"\nport = 22\npeer-address = "192.168.0.2"\nclient-address = "127.0.0.1:49153"\n'
    inventory = read(tmp_path, shared + N1 + N2 + own)
    first, second = inventory.hosts
    assert inventory.names == ("n1", "n2")
    assert not inventory.as_root
    assert (first.user, first.as_root, first.port, first.folder) == ("raft", True, 2222, "/srv/storm")
    assert first.client_key == CLIENT_KEY
    assert first.key_path == str(tmp_path / "id")
    assert (second.user, second.as_root, second.port) == ("ann", False, 22)
    assert (second.peer_address, second.client_host, second.client_host_port) == ("192.168.0.2", "127.0.0.1", 49153)
    assert inventory.first(1).as_root


@pytest.mark.parametrize(
    ("address", "reached"),
    [
        ("storm.example.org", ("storm.example.org", 8000)),
        ("storm.example.org:81", ("storm.example.org", 81)),
        ("[fd00::1]:81", ("fd00::1", 81)),
        ("[fd00::1]", ("fd00::1", 8000)),
        ("fd00::1", ("fd00::1", 8000)),
    ],
)
def test_client_addresses(tmp_path: Path, address: str, reached: tuple[str, int]) -> None:
    [host] = read(tmp_path, f'{N1}{PINNED}client-address = "{address}"').hosts
    assert (host.client_host, host.client_host_port) == reached


@pytest.mark.parametrize(
    ("line", "known"),
    [
        ("10.0.0.1 KEY", True),
        ("n1,10.0.0.1 KEY a comment", True),
        ("10.0.0.* KEY", True),
        ("*,!10.0.0.1 KEY", False),
        ("10.0.0.2 KEY", False),
        ("[10.0.0.1]:2222 KEY", False),
        ("HASHED KEY", True),
        ("|1|bad|hash KEY", False),
        ("10.0.0.1 KEY\n@revoked * KEY", False),
        ("@cert-authority * KEY", False),
        ("# 10.0.0.1 KEY", False),
        ("10.0.0.1 ssh-nonsense AAAA\n10.0.0.1 KEY", True),
    ],
)
def test_known_hosts_as_openssh_reads_them(tmp_path: Path, line: str, known: bool) -> None:
    line = line.replace("HASHED", paramiko.HostKeys.hash_host("10.0.0.1")).replace("KEY", public_text(HOST_KEY))
    (tmp_path / "known").write_text(line)
    text = f'known-hosts = "known"\n{N1}'
    if known:
        assert read(tmp_path, text).hosts[0].host_keys == (HOST_KEY,)
    else:
        with pytest.raises(
            BadInput, match=r"\[\[host\]\] 1 \(line 2\): there is no host key of 10\.0\.0\.1 port 22 in"
        ):
            read(tmp_path, text)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("host = = 1", "is not TOML: "),
        ("", "lists no hosts: add a [[host]] table"),
        ('[host]\nname = "n1"', "write [[host]], with two brackets, above each host."),
        (f'usr = "ann"\n{N1}', "has no 'usr': did you mean 'user'?"),
        (f"{N1}{PINNED}adress = 1", "at [[host]] 1 (line 1): a host has no 'adress': did you mean 'address'?"),
        (
            f'{N1}{PINNED}{N2}{PINNED}port = "22"',
            "at [[host]] 2 (line 5): 'port' must be an integer, not a string.",
        ),
        ('[[host]]\nname = "n1"', "at [[host]] 1 (line 1): the field 'address' is missing."),
        ('[[host]]\naddress = "10.0.0.1"', "the field 'name' is missing."),
        (
            '[[host]]\nname = "a b"\naddress = "x"',
            "'name' may contain only letters, digits, '.', '_' and '-', not 'a b'.",
        ),
        ('[[host]]\nname = "n1"\naddress = "-oProxyCommand"', "'address' takes a host's name or its IP address"),
        (f"{N1}{PINNED}peer-port = 65536", "'peer-port' takes 1 to 65535, not 65536."),
        (f"{N1}{PINNED}peer-port = 8000", "'client-port' and 'peer-port' are both 8000"),
        (f'{N1}{PINNED}become = "su"', "'become' takes 'sudo' or 'none', not 'su'."),
        (f'{N1}{PINNED}user = ""', "'user' takes a user's name, not ''."),
        (f'{N1}{PINNED}folder = "/a b"', "'folder' takes an absolute path"),
        (f'{N1}{PINNED}folder = "~"', "'folder' takes an absolute path"),
        (f'{N1}{PINNED}client-address = "x:y"', "'client-address' takes a host, or a host and a port"),
        (f'{N1}{PINNED}known-hosts = "x"', "it takes either 'host-key' or 'known-hosts'."),
        (f'{N1}host-key = "ssh-ed25519 AAAA"', "'host-key' takes a line like 'ssh-ed25519 AAAA...'"),
        (f'{N1}known-hosts = "nowhere"', "nowhere cannot be read: No such file or directory."),
        (f'{N1}{PINNED}key = "nowhere"', "nowhere cannot be read: No such file or directory."),
        (f'{N1}{PINNED}key = "hosts.toml"', "hosts.toml is not a supported private key."),
        (f"{N1}{PINNED}{N1}{PINNED}", "at [[host]] 2 (line 5): it has the same name as [[host]] 1 (line 1), n1."),
        (
            f'{N1}{PINNED}{N2}{PINNED}peer-address = "10.0.0.1"',
            "it has the same address for other nodes as [[host]] 1 (line 1), 10.0.0.1: give each host one of its own.",
        ),
        (f'{N1}{PINNED}{N2}{PINNED}client-address = "10.0.0.1:8000"', "it has the same client address as [[host]] 1"),
    ],
)
def test_invalid_inventories(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(BadInput) as caught:
        read(tmp_path, text)
    output = str(caught.value)
    assert message in output
    assert output.startswith(f"The inventory {tmp_path}/hosts.toml ")
    assert len(output.splitlines()) == 1


def test_system_known_hosts_are_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path / "nobody"))
    monkeypatch.setattr(ssh_keys, "OTHER_KNOWN_HOSTS", (str(tmp_path / "ssh_known_hosts"),))
    (tmp_path / "ssh_known_hosts").write_text(f"10.0.0.1 {public_text(HOST_KEY)}\n")
    assert read(tmp_path, N1).hosts[0].host_keys == (HOST_KEY,)
    with pytest.raises(BadInput, match=r"there is no host key of 10\.0\.0\.2 port 22 in .*nobody/\.ssh/known_hosts"):
        read(tmp_path, N2)


def test_a_key_with_a_passphrase(tmp_path: Path) -> None:
    with (tmp_path / "id").open("w") as file:
        CLIENT_KEY.write_private_key(file, password="secret")
    with pytest.raises(BadInput, match=r"'key' .*/id has a passphrase: add it to an SSH agent, and leave out 'key'\."):
        read(tmp_path, f'{N1}{PINNED}key = "id"')


@pytest.mark.parametrize("name", ["id2", "id2.pub"])
def test_public_key_selects_an_agent_key(tmp_path: Path, name: str) -> None:
    with (tmp_path / "id2").open("w") as file:
        CLIENT_KEY.write_private_key(file, password="secret")
    (tmp_path / "id2.pub").write_text(f"{public_text(CLIENT_KEY)} ann@laptop\n")
    [host] = read(tmp_path, f'{N1}{PINNED}key = "{name}"').hosts
    assert host.client_key is not None
    assert host.client_key.asbytes() == CLIENT_KEY.asbytes()
    assert not host.client_key.can_sign()


def test_documented_example(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    example, *_ = re.findall(r"^```toml\n(.*?)^```", DOCUMENTATION.read_text("utf-8"), re.MULTILINE | re.DOTALL)
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh" / "id_ed25519").write_text(private_text(CLIENT_KEY))
    (tmp_path / ".ssh" / "known_hosts").write_text(f"10.0.0.11,10.0.0.12 {public_text(HOST_KEY)}\n")
    inventory = read(tmp_path, example)
    assert inventory.names == ("n1", "n2", "n3")
    assert inventory.as_root
    first, second, third = inventory.hosts
    assert first.host_keys == second.host_keys == (HOST_KEY,)
    assert (second.user, second.become, second.folder) == ("storm", "sudo", "/srv/raftstorm")
    assert (third.port, third.peer_address, third.host_keys[0].get_name()) == (2222, "10.0.0.13", "ssh-ed25519")
    assert (third.client_host, third.client_host_port) == ("203.0.113.7", 18000)


def test_missing_file() -> None:
    with pytest.raises(BadInput, match=r"The inventory /nowhere/hosts\.toml cannot be read: No such file"):
        read_inventory("/nowhere/hosts.toml")


def configured(folder: Path, config: str, settings: str = "") -> Inventory:
    (folder / "known").write_text(f"10.0.0.* {public_text(HOST_KEY)}\n")
    (folder / "config").write_text(f"{config}\nHost *\nUserKnownHostsFile {folder}/known\n")
    return read(folder, f'ssh-config = "config"\n[[host]]\nname = "db"\n{settings}')


needs_ssh = pytest.mark.skipif(not shutil.which("ssh"), reason="ssh is not installed")


@needs_ssh
def test_ssh_config(tmp_path: Path) -> None:
    (tmp_path / "id").write_text(private_text(CLIENT_KEY))
    (tmp_path / "gates").write_text("Host Gate\nHostName 10.0.0.8\nUser bob\n")
    config = f"Include {tmp_path}/gat*\nHost db\nHostName 10.0.0.1\nUser ann\nPort 23\nIdentityFile {tmp_path}/id\n"
    [host] = configured(tmp_path, f"{config}ProxyJump Gate,eve@10.0.0.9:24", "port = 25").hosts
    hops = [(each.user, each.address, each.port) for each in (host, host.jump, host.jump.jump)]
    assert hops == [("ann", "10.0.0.1", 25), ("eve", "10.0.0.9", 24), ("bob", "10.0.0.8", 22)]
    assert (host.identities, host.peer_address) == ((CLIENT_KEY,), "10.0.0.1")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("ProxyJump db", "form a loop"),
        ("ProxyJump unknown", "no host key of unknown"),
        ("ProxyCommand nc %h %p", "use ProxyJump"),
        ("Port many", "cannot be read"),
        ("nonsense", "cannot be read"),
    ],
)
@needs_ssh
def test_bad_ssh_config(tmp_path: Path, line: str, message: str) -> None:
    with pytest.raises(BadInput, match=message):
        configured(tmp_path, f"Host db\nHostName 10.0.0.1\n{line}")


@needs_ssh
@pytest.mark.parametrize(
    "other",
    [
        "Host live # replaces db\nHostName 10.0.0.9",
        "Host *.live\nInclude {}/live",
        "Match originalhost other\nInclude {}/live",
        "Match Host other\nHostName 10.0.0.9",
    ],
)
def test_another_hosts_settings_never_apply(tmp_path: Path, other: str) -> None:
    (tmp_path / "live").write_text("Host db*\nHostName 10.0.0.9\n")
    config = f"{other.format(tmp_path)}\nHost db\nHostName 10.0.0.1"
    assert configured(tmp_path, config).hosts[0].address == "10.0.0.1"


def test_ssh_config_needs_ssh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(BadInput, match="needs the program ssh: install the OpenSSH client"):
        configured(tmp_path, "Host db\nHostName 10.0.0.1")


@needs_ssh
def test_keys_accumulate_and_the_first_address_counts(tmp_path: Path) -> None:
    keys = {"first": generate(), "second": CLIENT_KEY}
    for name, key in keys.items():
        (tmp_path / name).write_text(private_text(key))
    config = "".join(f"IdentityFile {tmp_path}/{name}\n" for name in ("absent", *keys))
    config += f"UserKnownHostsFile {tmp_path}/first {tmp_path}/known\n# a comment\nHost DB\nPort 1\n"
    config += "host a d?\n\thostname 10.0.0.1\nProxyJump eve@10.0.0.2:24,10.0.0.3\nHost db\nHostName 10.0.0.9\nPort 23"
    [host] = configured(tmp_path, config).hosts
    assert (host.identities, host.address, host.port) == (tuple(keys.values()), "10.0.0.1", 23)
