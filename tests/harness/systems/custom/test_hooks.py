"""The hooks of a client, in complete runs of a server that needs them."""

from __future__ import annotations

import asyncio
import json
import sys

import pytest

from raftstorm.client import Client, Node, NotLeader
from raftstorm.harness.backends.control.local import LocalControl
from raftstorm.harness.errors import PluginError
from raftstorm.harness.plugins.node.layout import Layout
from raftstorm.harness.systems.custom.client import CommandFailed
from tests.command import command_output
from tests.end_to_end.processes import run, run_extended
from tests.harness.run.real.test_server_failures import RUN as REAL_RUN
from tests.harness.run.real.test_server_failures import kill_schedule, outcome, write_system
from tests.harness.systems.custom.fake_file import QUIET, RUN, checker, one_kill, verdict_of, write_fake

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux")

SEALED = """
sealed = [True]
server.register_function(sealed.clear, "unseal")
server.register_function(lambda key: 1 / 0 if sealed else data.get(key), "read")
"""
HOOKS = """
class DictionaryClient(DictionaryClient):
    async def setup_cluster(self):
        print(await self.run_command("echo setup"), end="", file=open("calls", "a"))

    def after_start(self):
        self.server.unseal()
        print(self.run_command(["echo", "started", self.node.name], node="n1"), end="", file=open("calls", "a"))
"""


@pytest.mark.processes
def test_hooks_run_after_the_first_start_a_kill_and_the_final_restart(tmp_path):
    write_system(tmp_path, server=SEALED, client=HOOKS)
    _, verdict, _ = outcome(tmp_path, *REAL_RUN, *kill_schedule(tmp_path), "--final-restart", run=run_extended)
    assert (tmp_path / "calls").read_text().splitlines() == ["setup", *["started n1"] * 3]
    assert [phase["name"] for phase in verdict["phases"]].count("reads after restart") == 1


@pytest.mark.virtual_time
def test_a_failing_hook_stops_the_start(tmp_path):
    line = write_fake("def fail(self): raise OSError('no quorum')\nStore.setup_cluster = fail") - 1
    code, _, err = command_output(*RUN, *QUIET)
    assert code == 3
    assert "The hook setup_cluster() did not succeed on n1 within 60 s: OSError: " in err
    assert f"no quorum (at {tmp_path}/system.py:{line}," in err


@pytest.mark.processes
def test_a_command_that_fails_on_another_node_raises_its_output(tmp_path):
    async def main():
        client, other = Offline(), Node("n2", "", 0, "", LocalControl("n2", {}), Layout(code=str(tmp_path)))
        vars(client).update(timeout=60, _nodes={"n2": other}, _harness_loop=asyncio.get_running_loop())
        await client.run_command("echo no quorum >&2; exit 4", node="n2")

    with pytest.raises(CommandFailed, match=r"exited with code 4 on n2: .*no quorum$"):
        asyncio.run(main())


@pytest.mark.virtual_time
def test_a_hook_that_fails_after_a_fault_is_not_a_finding():
    write_fake("once = [1]; Store.after_start = lambda self: once.pop()", on_boot="machine.memory = machine.disk")
    code, verdict, err = verdict_of(*RUN, *one_kill(), "--time-limit=1000")
    assert (code, checker(verdict, "server-exits")["verdict"]) == (2, "valid")
    assert "The hook after_start() failed on n1: IndexError: pop from empty list (at " in err


class Offline(Client):
    startup_timeout_s = 30

    def read(self, key): ...
    def write(self, key, value): ...


def set_up(client):
    nodes = [Node(name, "127.0.0.1", 0, "", None) for name in ("n1", "n2")]
    asyncio.run(client.as_system().setup_cluster(nodes))


def test_setup_may_be_what_lets_the_client_connect():
    calls = []

    class Gated(Offline):
        def connect(self):
            if not calls:
                raise ConnectionRefusedError
            self.connection = calls

        def setup_cluster(self):
            calls.append("open")
            self.connection.append("create")

    set_up(Gated)
    assert calls == ["open", "open", "create"]


def test_setup_moves_on_only_from_a_follower():
    calls = []

    class LeaderOnly(Offline):
        def setup_cluster(self):
            calls.append(self.node.name)
            if len(calls) < 3:
                raise OSError if len(calls) == 1 else NotLeader

    set_up(LeaderOnly)
    assert calls == ["n1", "n1", "n2"]


def test_a_hook_that_hangs_is_named():
    class Stuck(Offline):
        startup_timeout_s = 0.1

        async def setup_cluster(self):
            await asyncio.Event().wait()

    with pytest.raises(PluginError, match=r"setup_cluster\(\) at .*test_hooks.py:\d+ did not return"):
        set_up(Stuck)


@pytest.mark.processes
def test_a_server_that_exits_during_the_setup_is_reported_instead_of_the_hook(tmp_path):
    hook = "DictionaryClient.setup_cluster = lambda self: self.run_command('kill $PID; exit 1')"
    write_system(tmp_path, client=f"DictionaryClient.startup_timeout_s = 1000; {hook}")
    code, _, err = run(tmp_path, *REAL_RUN, *QUIET)
    assert code == 3
    assert "A server crashed during start-up" in err
    assert "n1 was terminated by signal 15" in err


JOINING = """
from raftstorm.client import Limit
System.limits = {"files": 1024}  # a released system may well have an attribute of this name
reasons = ["recovering", "offline"]
Store.why_not_joined = lambda self: reasons.pop() if self.node.name == "n2" and reasons else None
Store.settings_warnings = lambda self: [Limit(f"{len(reasons)} left.", ("register",), ("restart",)), "Hm."]
"""


@pytest.mark.virtual_time
def test_a_run_waits_until_its_nodes_have_joined_and_then_records_their_limits(tmp_path):
    write_fake(JOINING)
    _, _, err = command_output(*RUN, *QUIET, "--nodes=2", "--name=limited")
    assert (
        "limit of the servers' settings: 0 left. To stop all checks of that data, pass --not-promised register\n" in err
    )
    stored = json.loads(next(tmp_path.glob("**/limited/run.json")).read_text())["settings_readings"][0]["limits"]
    assert [(each["text"], each["faults"]) for each in stored] == [("0 left.", ["restart"]), ("Hm.", [])]


@pytest.mark.virtual_time
def test_a_limit_that_ends_before_the_faults_is_taken_back():
    write_fake("first = iter(['Asynchronous.'])\nStore.settings_warnings = lambda self: [*first]")
    assert "this limit had ended before the faults: Asynchronous." in command_output(*RUN, *QUIET)[2]


REPEATING = """
import psycopg
from raftstorm.client import Forms
from raftstorm.clients.postgres import Postgres
began_s = time.monotonic()
def fail_at_first(self, *arguments):
    if time.monotonic() < began_s + 15:
        raise psycopg.{error}
    return Registers.write(self, *arguments) if arguments else "leader"
class Store(Store):
    describe, describe_error_response = Postgres.describe, Postgres.describe_error_response
    not_promised, ways = ["durability"], Forms({{"one": 1, "other": 2}})
    {method} = fail_at_first
"""


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("method", "error", "gives_up"),
    [
        *((method, "errors.DiskFull('no space')", True) for method in ("setup_cluster", "status", "write")),
        ("setup_cluster", "errors.DiskFull(str(time.monotonic()))", False),
        ("setup_cluster", "OperationalError('FATAL:  the database system is starting up')", False),
        ("setup_cluster", "OperationalError('Connection refused')", False),
    ],
)
def test_an_error_that_a_server_repeats_ends_the_start(method, error, gives_up):
    write_fake(REPEATING.format(method=method, error=error))
    code, _, err = command_output(*RUN, *QUIET)
    assert (code, "the same error for 10 s (53100: no space)" in err) == (3 if gives_up else 0, gives_up), err


ERASED = """
from raftstorm.client import Limit
Store.settings_warnings = lambda self: [Limit("Erased.", ("recovery",), ("restart",), "no table")]
"""


@pytest.mark.virtual_time
@pytest.mark.parametrize("error", ["no table", "deadlock"])
def test_an_outage_of_a_server_that_erases_its_tables_is_marked_only_with_that_error(error):
    write_fake(ERASED, on_write=f"if machine.starts > 1: raise OSError({error!r})")
    _, verdict, _ = verdict_of(*RUN, *one_kill())
    [outage] = [each for each in verdict["anomalies"] if each["kind"] == "no-recovery"]
    assert ("Erased." in str(outage)) == (error == "no table")
    assert next(each["limit_s"] for each in verdict["promises"] if each["name"] == "recovery") == 30
