"""Guesses about a compose file, checked against small servers on a real engine."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from raftstorm.harness.backends.compose import observation
from raftstorm.harness.cli.app import main
from tests.harness.systems.custom import dictionary
from tests.main_phase import extend_main_phase

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("compose_installed")]

# One program for every service. Its variables say where it serves the client, where it only listens, and whom it calls.
PROGRAM = """
import os, socket, threading, time
def listen(port):
    server, kept = socket.create_server(("", port)), []
    while True:
        kept.append(server.accept()[0])
        kept[-1].sendall(b"another protocol\\r\\n")
def call(host, port):
    while True:
        try:
            return socket.create_connection((host, int(port)))
        except OSError:
            time.sleep(0.1)
if "LISTEN" in os.environ:
    threading.Thread(target=listen, args=[int(os.environ["LISTEN"])], daemon=True).start()
kept = [call(*peer.split("/")) for peer in os.environ.get("CALL", "").replace("_", "").split()]
if "SERVE" in os.environ:
    import sys
    time.sleep(int(os.environ.get("DELAY", 0)))
    sys.argv[1:] = [os.environ["SERVE"]]
    exec(SERVER)
if "LISTEN" in os.environ:
    time.sleep(600)
""".replace("SERVER", repr(dictionary.SERVER.replace("127.0.0.1", "0.0.0.0")))


@pytest.fixture
def raftstorm(tmp_path, monkeypatch, capsys, node_image):
    """Writes a compose file and a client, and returns a function that runs a command with them."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(observation, "TIMEOUT_S", 0.5)
    Path("program.py").write_text(PROGRAM)

    def run(services, *arguments, ports=(), nemesis="none", timeout_s=60):
        common = {"image": node_image, "command": "python3 /program.py", "volumes": ["./program.py:/program.py:ro"]}
        Path("c.yml").write_text(json.dumps({"services": {name: common | keys for name, keys in services.items()}}))
        client = Path(dictionary.__file__).read_text().partition("class Dictionary(")[0]
        timeout = f"DictionaryClient.startup_timeout_s = {timeout_s}"
        Path("system.py").write_text(f"{client}DictionaryClient.client_ports = {ports}\n{timeout}\n")
        with pytest.raises(SystemExit) as stopped:
            main([*arguments, "--compose", "c.yml", "--system", "system.py", "--nemesis", nemesis])
        output = "".join(capsys.readouterr())
        assert stopped.value.code == 0, output
        return output

    return run


@pytest.mark.slow
def test_doctor_corrects_the_port_and_the_members(raftstorm):
    services = {
        "kv": {"environment": {"LISTEN": 9090, "SERVE": 8080, "CALL": "meta/70"}, "expose": [9090, 8080]},
        "meta": {"environment": {"LISTEN": 70}},
        "check": {"environment": {"CALL": "kv/9090"}, "expose": [1]},
        "shell": {"command": "sleep infinity", "expose": [2]},
    }
    output = raftstorm(services, "doctor")
    observed = [" ".join(line.split()) for line in output.partition("As observed:")[2].splitlines()]
    assert {
        "kv kv 8080 yes",
        "meta meta - yes",
        "check - - no: a job, which exited with code 0",
        "shell - - no: it exchanges no traffic with the cluster",
        'services = ["kv=kv:8080", "meta=meta"]',
    } <= set(observed), output


@pytest.mark.slow
def test_the_survey_of_a_search_leaves_out_a_service_that_turns_out_to_be_no_node(raftstorm):
    services = {
        "kv": {"environment": {"SERVE": 8080, "CALL": "meta/70"}, "expose": [8080]},
        "meta": {"environment": {"LISTEN": 70}, "command": "timeout 600 python3 /program.py"},
        "shell": {"command": "sleep infinity", "expose": [2]},
    }
    output = raftstorm(services, "explore", "--runs=1", "--time-limit=10", ports=(8080,), nemesis="pause")
    table = output.partition("which failure followed:\n")[2].partition("tried: ")[0].splitlines()
    assert [line.split()[0] for line in table if line.startswith(" ")] == ["role", "kv", "meta"], output


def test_a_run_finds_the_front_tier_and_waits_for_a_job(raftstorm, monkeypatch):
    extend_main_phase(monkeypatch.setattr)
    slow_job = "sh -c 'sleep 2; echo formed'"
    services = {
        "front": {"environment": {"SERVE": 8080, "CALL": "middle/81 sto_re/82"}},
        "middle": {"environment": {"LISTEN": 81}},
        "store": {"environment": {"LISTEN": 82}, "command": "timeout 600 python3 /program.py"},  # nothing names it
        "former": {"command": slow_job},
    }
    output = raftstorm(services, "run", "--time-limit", "1", "--name", "r", ports=(8080,), timeout_s=8)
    assert "the client does not work on middle:8080 after 8 s" in output
    assert "Clients used only front, because they did not work on middle" in " ".join(output.split())
    assert "former got no faults: " in " ".join(output.split())
    run = json.loads(Path("results/runs/r/run.json").read_text())
    assert run["options"]["services"] == ["front=front:clients", "middle=middle", "store"]
    assert {node["role"]: node["clients"] for node in run["topology"]} == {
        "front": True,
        "middle": False,
        "store": False,
    }
    assert Path("results/runs/r/nodes/former/service.log").read_text() == "formed\n"


def test_clients_stay_with_a_role_that_is_slow_to_start(raftstorm, monkeypatch):
    extend_main_phase(monkeypatch.setattr)
    monkeypatch.setattr(observation, "LONG_TIMEOUT_S", 0.5)
    services = {
        "monitor": {"environment": {"SERVE": 8080}, "command": "timeout 600 python3 /program.py", "expose": [8080]},
        "db": {"environment": {"LISTEN": 81, "SERVE": 8080, "DELAY": 4}, "depends_on": ["monitor"], "expose": [8080]},
    }
    raftstorm(services, "run", "--services=db,monitor", "--time-limit=1", "--name=r", ports=(8080,))
    topology = json.loads(Path("results/runs/r/run.json").read_text())["topology"]
    assert [node["name"] for node in topology if node["clients"]] == ["db"]
