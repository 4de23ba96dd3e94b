"""Compares the CPU time that an operation costs with that of another version, and with that of a bare loop.

    python -m benchmarks.operation_cost --against CHECKOUT --redis PREFIX --postgres PREFIX [--seconds 8] [--rounds 3]

CHECKOUT has the other version, which runs with this interpreter. Each PREFIX has a server's programs in bin/, and is
mounted into a container, as a conda environment can be. Each case is a run without faults and with plain forms, in
containers. The two versions take turns at going first, and each figure is the median of the rounds.

CPU time comes from /proc, over a part of the main phase: that of the harness with its clients, and that of Docker's
proxies for the run's containers. The harness is then suspended, and as many threads as it had clients send the recorded
requests to the same containers, at the same rate and through the same driver. They keep their results in a list.
"""

import argparse
import json
import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from pathlib import Path
from statistics import median

import psycopg
import redis
from tabulate import tabulate

from raftstorm.harness.backends.docker.image.base import BOOTSTRAPPED
from raftstorm.harness.plugins.node.layout import CLIENT_PORT

HERE = Path(__file__).resolve().parent.parent
CLIENTS, WARM_UP_S = 10, 1.5
AS_NOBODY = "setpriv --reuid=65534 --regid=65534 --clear-groups"
SERVERS = {
    "redis": (6379, "exec redis-server --dir /data --protected-mode no --appendonly yes --appendfsync no"),
    "postgres": (
        5432,
        f"chown 65534 /data; {AS_NOBODY} initdb -N -E UTF8 -U postgres -A trust /data/db;"
        "echo host all all all trust >> /data/db/pg_hba.conf;"
        f"exec {AS_NOBODY} postgres -D /data/db -h 0.0.0.0 -k '' -c fsync=off",
    ),
}


def redis_client(address, requests):
    connection = redis.Connection(*address, protocol=2, decode_responses=True)

    def call(number):
        for command in requests[number % len(requests)]:
            connection.send_command(*command.split())
            connection.read_response()

    return call


def postgres_client(address, requests):
    """Each pass over the requests has keys of its own, so that lists are as long as in the run."""
    cursor = psycopg.connect(host=address[0], port=address[1], user="postgres", autocommit=True).cursor()
    cursor.connection.prepare_threshold = None
    cursor.execute("set search_path = raftstorm; set enable_seqscan = off; set deadlock_timeout = '20ms'")

    def call(number):
        passes, turn = divmod(number, len(requests))
        try:
            for statement in requests[turn]:
                if cursor.execute(statement.replace("'a", f"'{passes}a")).description:
                    cursor.fetchall()
        except psycopg.Error:
            cursor.execute("rollback")

    return call


def raft_client(address, _):
    stream, session, sequence = socket.create_connection(address).makefile("rwb"), f"bare-{random.random()}", count(1)
    stream.readline()

    def call(number):
        request = {"op": "read", "mode": "linearizable"}
        if number % 2:
            request = {"op": "write", "value": number, "session": session, "seq": next(sequence), "opened": 0}
        stream.write(json.dumps({"id": number, "key": f"bare{number % 5}", **request}).encode() + b"\n")
        stream.flush()
        return json.loads(stream.readline())

    return call


def bare_loop(calls, rate, seconds):
    """Returns the microseconds of CPU time for each operation, and the operations per second."""
    numbers, history, end_s = count(), [], time.monotonic() + seconds

    def work(call):
        while time.monotonic() < end_s:
            if rate:
                time.sleep(random.expovariate(rate / len(calls)))
            history.append((time.monotonic_ns(), number := next(numbers)))
            history.append((call(number), time.monotonic_ns()))

    began_s = time.process_time()
    with ThreadPoolExecutor(len(calls)) as pool:
        list(pool.map(work, calls))
    return 2e6 * (time.process_time() - began_s) / len(history), len(history) / 2 / seconds


def cpu_s(pids):
    fields = (Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split() for pid in pids)
    return sum(int(each[11]) + int(each[12]) for each in fields) / os.sysconf("SC_CLK_TCK")


def proxies(hosts):
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            words = (process / "cmdline").read_text(errors="replace").split("\0")
            if words[0].endswith("docker-proxy") and hosts.intersection(words):
                yield process.name


def start(checkout, directory, *arguments):
    environment = os.environ | {"PYTHONPATH": str(checkout)}
    command = [sys.executable, "-m", "raftstorm", *map(str, arguments)]
    return subprocess.Popen(command, cwd=directory, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def run_options(system, prefix, directory):
    common = ["run", "--concurrency", CLIENTS, "--results", directory, "--no-final-restart"]
    if system == "raft":
        return [*common, "--cluster", "docker", "--nodes", 3, "--workload", "register"]
    port, command = SERVERS[system]
    service = {"image": BOOTSTRAPPED, "command": ["sh", "-c", command], "expose": [port]}
    service |= {"environment": {"PATH": f"{prefix}/bin:/usr/bin:/bin"}, "volumes": ["/data", f"{prefix}:{prefix}:ro"]}
    Path(directory, "compose.yml").write_text(json.dumps({"services": {"db": service}}))
    workload = "append" if system == "postgres" else "register"
    return [*common, "--compose", "compose.yml", "--system", system, "--workload", workload, "--forms", "plain"]


def measure_run(checkout, system, prefix, rate, seconds):
    with tempfile.TemporaryDirectory() as directory:
        name = f"cost-{os.getpid()}"
        options = [*run_options(system, prefix, directory), "--nemesis", "none", "--rate", rate, "--time-limit", 600]
        harness, history = start(checkout, directory, *options, "--name", name), Path(directory, name, "history.jsonl")
        try:
            while not (history.exists() and history.read_bytes().count(b"\n") > 400):
                if harness.poll() is not None:
                    sys.exit(harness.stdout.read().decode())
                time.sleep(0.1)
            time.sleep(WARM_UP_S)
            nodes = json.loads(history.with_name("run.json").read_text())["nodes"]
            hosts = [node["peer_address"].partition(":")[0] for node in nodes]
            groups = [harness.pid], list(proxies(set(hosts)))
            before, offset = [*map(cpu_s, groups)], history.stat().st_size
            time.sleep(seconds)
            harness.send_signal(signal.SIGSTOP)
            used_s = [cpu_s(group) - earlier for group, earlier in zip(groups, before, strict=True)]
            events = [json.loads(line) for line in history.read_bytes()[offset:].split(b"\n")[1:-1]]
            operations = sum(event["type"] == "invoke" for event in events)
            figures = {"harness": 1e6 * used_s[0] / operations, "proxy": 1e6 * used_s[1] / operations}
            if checkout == HERE:
                requests = [[each["text"] for each in event["requests"]] for event in events if "requests" in event]
                connect = {"redis": redis_client, "postgres": postgres_client, "raft": raft_client}[system]
                port = SERVERS[system][0] if system in SERVERS else CLIENT_PORT
                calls = [connect((hosts[number % len(hosts)], port), requests) for number in range(CLIENTS)]
                figures["bare"], figures["bare rate"] = bare_loop(calls, rate, seconds)
            return figures | {"rate": operations / seconds}
        finally:
            harness.send_signal(signal.SIGCONT)
            for _ in range(2):  # the second one skips the final reads and the check
                harness.send_signal(signal.SIGINT)
                time.sleep(0.5)
            harness.communicate()


def compare_runs(options, checkouts):
    rows = []
    for system in options.systems.split(","):
        for rate in options.rates:
            samples = defaultdict(list)
            for turn in range(options.rounds):
                for checkout in checkouts[:: -1 if turn % 2 else 1]:
                    figures = measure_run(checkout, system, getattr(options, system, None), rate, options.seconds)
                    for name, value in figures.items():
                        samples[name, checkout == HERE].append(value)
            found = {key: median(values) for key, values in samples.items()}
            pairs = zip(samples["harness", True], samples["harness", False], strict=True)
            rows.append({
                "case": f"{system}, --rate {rate}",
                "harness µs: other": round(found["harness", False]),
                "this": round(found["harness", True]),
                "ratio": round(median(this / other for this, other in pairs), 2),
                "bare loop": round(found["bare", True]),
                "proxy µs: other, this": f"{found['proxy', False]:.0f}, {found['proxy', True]:.0f}",
                "per second: other, this, bare": ", ".join(
                    f"{found[key]:.0f}" for key in [("rate", False), ("rate", True), ("bare rate", True)]
                ),
            })  # fmt: skip
            print(*rows[-1].values(), sep=" | ", file=sys.stderr)
    print(tabulate(rows, headers="keys", tablefmt="github"))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("--against", "--redis", "--postgres"):
        parser.add_argument(name, type=lambda text: Path(text).resolve(), required=True)
    parser.add_argument("--systems", default="redis,postgres,raft")
    parser.add_argument("--rates", type=int, nargs="*", default=[200, 0])
    parser.add_argument("--seconds", type=float, default=8)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    compare_runs(options, [options.against, HERE])
    print(f"load average over five minutes: {os.getloadavg()[1]:.1f} on {os.cpu_count()} cores")


if __name__ == "__main__":
    main()
