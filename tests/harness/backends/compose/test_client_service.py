"""A client program that is a service, and what happens to a compose run when one of its containers fails."""

import json

import pytest
import yaml

from raftstorm.harness.backends.docker import fuse_check
from tests.command import command
from tests.end_to_end.processes import finish, leftovers, lines, run_extended, start, wait

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("compose_installed")]
SERVER = """
import json, os, socketserver, time
data = {}
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for request in map(json.loads, self.rfile):
            try:
                os.listdir("/data")
            except OSError as error:
                print("panic:", error, flush=True)
                os._exit(2)
            if request["op"] == "write":
                data[request["key"]] = request["value"]
            time.sleep(0.06)  # the request is acknowledged first, so the client has nothing to retransmit
            self.wfile.write(json.dumps(data.get(request["key"])).encode() + b"\\n")
socketserver.ThreadingTCPServer(("", 7000), Handler).serve_forever()
"""
CLIENT = """
import json, os, socket, sys, threading
connections = {}
def serve(request):
    response = {"id": request["id"]}
    try:
        if request["op"] == "connect":
            connections[request["client"]] = socket.create_connection((request["host"], request["port"]))
        elif "key" in request:
            connections[request["client"]].sendall(json.dumps(request).encode() + b"\\n")
            response["value"] = json.loads(connections[request["client"]].recv(100))
    except (OSError, ValueError) as error:
        response["error"] = type(error).__name__
    os.write(1, json.dumps(response).encode() + b"\\n")
for line in sys.stdin:
    threading.Thread(target=serve, args=[json.loads(line)], daemon=True).start()
"""
FAULTS = """
[[fault]]
at = 1
for = 2
kind = "client-network"
shape = "drop-responses"
nodes = ["db"]
probability = 0.5

[[fault]]
at = 5
for = 1
kind = "client-network"
shape = "cut"
nodes = ["db"]
"""


@pytest.fixture
def init(tmp_path, monkeypatch):
    def write_project(client, image="unused"):
        services = {
            "db": {"image": image, "entrypoint": ["python3", "-c", SERVER], "expose": [7000], "volumes": ["/data"]},
            "driver": {"image": image, "entrypoint": ["python3", "-c", CLIENT], "profiles": ["testing"]},
        }
        (tmp_path / "compose.yaml").write_text(yaml.safe_dump({"services": services}))
        return command("init", "--compose=compose.yaml", f"--client={client}")

    monkeypatch.chdir(tmp_path)
    return write_project


@pytest.mark.parametrize(("client", "kind"), [("driver", "service"), ("./driver -v", "command"), ("sh run", "command")])
def test_init_tells_a_service_from_a_command(tmp_path, init, client, kind):
    assert init(client) == 0
    assert f'{kind} = "{client}"' in (tmp_path / "system.py").read_text()


def test_init_refuses_a_misspelled_service(tmp_path, init, capsys):
    assert init("drivr") == 3
    assert "did you mean 'driver'?" in capsys.readouterr().err
    assert not (tmp_path / "system.py").exists()


@pytest.mark.docker
def test_firewall_faults_reach_a_client_service_and_leave_no_client_waiting(tmp_path, init, node_image, name):
    assert init("driver", node_image) == 0
    (tmp_path / "faults.toml").write_text(FAULTS)
    options = ["--schedule=faults.toml", "--time-limit=8", "--call-timeout=20", "--rate=50", f"--name={name}", "--json"]
    code, out, err = run_extended(tmp_path, "run", "raftstorm.toml", *options)
    assert code == 0, out + err
    assert [row["effective"] for row in json.loads(out)["faults"]] == [2]
    events = map(json.loads, (tmp_path / f"results/runs/{name}/history.jsonl").read_text().splitlines())
    errors = {event["error"] for event in events if event.get("error")}
    assert errors
    assert all("ConnectionResetError" in error for error in errors), errors


@pytest.mark.slow
@pytest.mark.docker
@pytest.mark.parametrize(
    ("fault", "pattern", "reason"),
    [
        (
            'kind = "client-network"\nshape = "drop-responses"\nnodes = ["db"]\nprobability = 0.1',
            "^python3 -S -I -c",
            "agent on db exited",
        ),
        ('kind = "trigger"\nsteps = [{on = "log never", do = "kill", for = 1}]', "^cat$", "copy of the log"),
    ],
    ids=["agent", "log mirror"],
)
def test_the_death_of_a_faults_helper_ends_the_run_as_unknown(
    tmp_path, init, node_image, name, engine, fault, pattern, reason
):
    assert init("driver", node_image) == 0
    (tmp_path / "long.toml").write_text(f"[[fault]]\nat = 1\nfor = 900\n{fault}\n")
    process = start(tmp_path, "run", "raftstorm.toml", "--schedule=long.toml", "--time-limit=1000", f"--name={name}")
    wait(lambda: lines(tmp_path / f"results/runs/{name}/history.jsonl") > 50, "50 events", process)
    holder = engine.containers.get(f"raftstorm-{name}-db")

    def find():
        pids = holder.exec_run(["pgrep", "-f", pattern]).output.decode().split()
        return pids if len(pids) == 1 else None  # more are the shell and the parent that start it

    wait(find, "the helper", process)
    holder.exec_run(["kill", "-KILL", *find()])
    code, out, err = finish(process)
    assert (code, reason in err) == (2, True), out + err
    assert leftovers(engine, name) == []


@pytest.mark.slow
@pytest.mark.docker
@pytest.mark.skipif(fuse_check.is_missing(), reason=fuse_check.MISSING)
@pytest.mark.parametrize(
    ("removed", "reason"),
    [
        (None, "disk process on db exited with code 137"),
        (None, "disk process on db did not respond"),
        ("db", "of node db was stopped or removed"),
        ("db.service", "service db was removed"),
        ("driver.client", "service driver"),
    ],
)
def test_an_accident_ends_the_run_as_unknown(tmp_path, init, node_image, name, engine, removed, reason):
    assert init("driver", node_image) == 0
    (tmp_path / "late.toml").write_text('[[fault]]\nat = 900\nfor = 1\nkind = "power"\nnodes = ["db"]\n')
    process = start(tmp_path, "run", "raftstorm.toml", "--schedule=late.toml", "--time-limit=1000", f"--name={name}")
    wait(lambda: lines(tmp_path / f"results/runs/{name}/history.jsonl") > 50, "50 events", process)
    if removed:
        engine.containers.get(f"raftstorm-{name}-{removed}").remove(force=True)
    else:
        holder = engine.containers.get(f"raftstorm-{name}-db")
        [pid] = holder.exec_run(["pgrep", "-f", "node_image.disk"]).output.decode().split()
        holder.exec_run(["kill", "-KILL" if "exited" in reason else "-STOP", pid])
    code, out, err = finish(process)
    assert (code, reason in err, "server crashed" in err) == (2, True, False), out + err
    assert leftovers(engine, name) == []
