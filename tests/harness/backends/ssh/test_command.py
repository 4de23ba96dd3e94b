"""Option errors of the SSH backend, and unreachable hosts."""

from __future__ import annotations

import re
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from raftstorm.harness.backends import owner_process
from raftstorm.harness.backends.control.ssh_keys import generate, private_text, public_text
from raftstorm.harness.backends.ssh import cleanup
from raftstorm.harness.backends.ssh.host_lock import new_claim
from raftstorm.harness.batch.cluster_pool import remove_crashed_clusters
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run.planning import build_experiment, read_plan
from tests.command import command

pytestmark = pytest.mark.usefixtures("in_tmp_path")
HERE = ["--cluster", "ssh", "--inventory", "hosts.toml"]


def write(text: str = "", count: int = 3) -> None:
    """Write an inventory of unreachable hosts, preceded by `text`."""
    Path("id").write_text(private_text(generate()))
    host_key = public_text(generate())
    hosts = [
        f'[[host]]\nname = "h{number}"\naddress = "127.0.0.{number}"\nport = 1\nhost-key = "{host_key}"\n'
        for number in range(1, count + 1)
    ]
    Path("hosts.toml").write_text("\n".join(['key = "id"', text, *hosts]))


def test_nodes_option_selects_the_first_hosts() -> None:
    write()
    for options, names in (({}, ["h1", "h2", "h3"]), ({"nodes": 2}, ["h1", "h2"])):
        plan = read_plan({"cluster": "ssh", "inventory": "hosts.toml", "nemesis": "all"}, options)
        assert plan.node_names == names
        assert {"clock", "kill", "membership", "partition", "pause"} <= set(plan.experiment.nemesis)


def test_all_omits_network_faults_without_root() -> None:
    write('user = "ann"')
    options = {"cluster": "ssh", "inventory": "hosts.toml", "nemesis": "all"}
    without = set(build_experiment(options).nemesis)
    write('user = "ann"\nbecome = "sudo"')
    assert set(build_experiment(options).nemesis) - without == {"partition", "packets", "reset", "power", "disk"}


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--cluster", "ssh"], "--cluster ssh needs a list of hosts: add --inventory hosts.toml"),
        (
            ["--inventory", "hosts.toml", "--cluster", "docker"],
            "--inventory only applies to SSH hosts: add --cluster ssh.",
        ),
        ([*HERE, "--nodes", "4"], "4 nodes need one host each, but the inventory hosts.toml has only 3."),
        ([*HERE, "--image", "x"], "--image only applies to containers, which --cluster ssh does not use."),
        ([*HERE, "--nemesis", "memory"], "--cluster ssh cannot do memory faults"),
        (
            ["--cluster", "ssh", "--inventory", "nowhere.toml"],
            "The inventory nowhere.toml cannot be read: No such file",
        ),
        (
            [*HERE, "--schedule", "s.toml"],
            r"at \[\[fault\]\] 1 \(line 1\): there is no node 'n1': the nodes are h1, h2, h3\.",
        ),
        (HERE, r"Node h\d could not be controlled: the SSH connection broke \(.*refused\)\."),
    ],
)
def test_bad_input(arguments: list[str], message: str, capsys: pytest.CaptureFixture[str]) -> None:
    write()
    Path("s.toml").write_text('[[fault]]\nkind = "kill"\nat = 1\nfor = 2\nnodes = ["n1"]\n')
    assert command("run", *arguments, "--name", "x") == 3
    output = capsys.readouterr().err.strip().splitlines()
    assert re.search(message, output[-1])
    assert not list(Path(".").glob("results/runs/*/history.jsonl"))


@pytest.mark.parametrize("kind", ["partition", "packets"])
def test_network_faults_need_root(kind: str) -> None:
    write('user = "ann"')
    message = f"--cluster ssh cannot do {kind} faults here: packet filters require root, and h1 is given neither"
    with pytest.raises(BadInput, match=message):
        build_experiment({"cluster": "ssh", "inventory": "hosts.toml", "nemesis": kind})


def test_tcpdump_needs_root() -> None:
    write('user = "ann"')
    options = {"cluster": "ssh", "inventory": "hosts.toml", "tcpdump": True}
    with pytest.raises(
        BadInput, match="--cluster ssh cannot do --tcpdump, which requires root: h1 is given neither the"
    ):
        build_experiment(options)
    write('user = "ann"\nbecome = "sudo"')
    assert build_experiment(options).tcpdump


def test_keys_come_from_an_agent_or_from_the_inventory(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    write()
    path = Path("hosts.toml")
    path.write_text(path.read_text().replace('key = "id"\n', ""))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    assert command("run", *HERE, "--name", "x") == 3
    assert "Host h1 has no 'key' in the inventory, and no SSH agent holds one" in capsys.readouterr().err


def test_clean_visits_every_host(capsys: pytest.CaptureFixture[str]) -> None:
    write()
    assert command("clean", "--inventory", "hosts.toml") == 3
    output = capsys.readouterr().err
    assert re.findall(r"Node (h\d) could not be controlled", output) == ["h1", "h2", "h3"]


@pytest.mark.parametrize(
    ("is_alive", "keep", "released"), [(False, False, ["h1", "h2"]), (False, True, []), (True, False, [])]
)
def test_the_pool_releases_only_the_hosts_of_a_dead_worker(
    monkeypatch: pytest.MonkeyPatch, is_alive: bool, keep: bool, released: list[str]
) -> None:
    write()
    monkeypatch.setattr(owner_process, "alive", lambda _: is_alive)
    monkeypatch.setattr(cleanup, "query_host", AsyncMock())
    monkeypatch.setattr(cleanup, "base_directory", lambda *_: "/base")
    monkeypatch.setattr(cleanup, "current_claim", AsyncMock(return_value=new_claim("it", "/base", keep=keep).text()))
    monkeypatch.setattr(cleanup, "release", AsyncMock(return_value={"processes": [], "notes": ["data was moved."]}))
    notes = remove_crashed_clusters(Experiment(cluster="ssh", inventory="hosts.toml", nodes=2))
    assert notes == [f"On {name}, data was moved." for name in released]


def test_the_pool_says_which_hosts_of_a_dead_worker_it_could_not_reach() -> None:
    write()
    notes = remove_crashed_clusters(Experiment(cluster="ssh", inventory="hosts.toml", nodes=2))
    assert set(re.findall(r"Node (h\d) could not be controlled", " ".join(notes))) == {"h1", "h2"}
