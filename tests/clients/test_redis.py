"""The Redis client against scripted replies, and briefly against real servers."""

import shutil
from functools import partial
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest
from redis import exceptions

import raftstorm
from raftstorm.client import ClientSystem, Definite, Indefinite, Node, NotLeader, Unsupported, start_server
from raftstorm.clients.redis import Form, Redis, _parse
from raftstorm.clients.redis_forms import COUNTERS, REGISTERS, SETS
from raftstorm.clients.redis_settings import expected_losses
from raftstorm.harness import plugins
from raftstorm.harness.backends.compose.software import configuration
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.forms import Call, FormChooser, select_forms
from raftstorm.harness.plugins.node.layout import IMAGE
from raftstorm.results.storage.masking import mask
from tests.end_to_end.processes import run
from tests.main_phase import extend_main_phase
from tests.paths import manual_page

FORMS = REGISTERS | SETS | COUNTERS
READONLY = exceptions.ReadOnlyError("replica")
NOPERM = exceptions.NoPermissionError("this user has no permissions to run the command")
UNKNOWN = exceptions.ResponseError("unknown command")


class Scripted(Redis):
    """Gets the given replies in turn, and keeps the host and name of each command."""

    def __init__(self, *replies, info="", nodes=1, configuration="", **environment):
        self.host, self.port, self.timeout, self.sent = "a", 1, 1, []
        self.node = SimpleNamespace(name="a", resolve=lambda *address: address, client_endpoint={}.__getitem__)
        vars(self.node).update(configuration=configuration, environment=environment, layout=IMAGE, proxy=False)
        self.node.conceal = lambda name, value: value
        self.nodes = dict.fromkeys("abc"[:nodes], self.node)
        self.replies = [*(info if isinstance(info, list) else [info]), *replies]
        self._current_call = Call(FormChooser(select_forms(Redis.as_system(), ["plain"])))
        self.connect()
        self.sent.clear()

    def open_connection(self, host, port, **options):
        self.login = options["password"]

        def read_response():
            if isinstance(reply := self.replies.pop(0), Exception):
                raise reply
            return reply

        def send(*words):
            self.sent.append(f"{host} {words[0]}")

        return SimpleNamespace(connect=list, disconnect=list, send_command=send, read_response=read_response)


@pytest.mark.parametrize(
    ("form", "replies", "outcome"),
    [
        ("set", [READONLY], NotLeader),
        ("set", [exceptions.BusyLoadingError("loading")], Definite),
        ("set", [exceptions.ResponseError("MISCONF cannot persist")], Definite),
        ("set", [exceptions.ResponseError("TIMEOUT not committed yet")], Indefinite),
        ("set", [exceptions.ConnectionError("closed")], Indefinite),
        ("getset", [exceptions.ResponseError("unknown command 'GETSET'")], Unsupported),
        ("set", [exceptions.NoPermissionError("this user has no permissions to access one of the keys")], Indefinite),
        ("set-expire", ["OK", READONLY], Indefinite),
        ("set-expire", ["OK", exceptions.MovedError("7 b:1")], Indefinite),
        ("set-multi", ["OK", READONLY], NotLeader),
        ("set-multi", ["OK", "QUEUED", [exceptions.OutOfMemoryError("full")]], Indefinite),
        ("persist", ["OK", 0], Indefinite),  # a pause has let the value expire
        ("hpersist", [1, [1], [-2]], Indefinite),
        ("incrby-expired", ["OK", 7005], Indefinite),  # the clock was set back
    ],
)
def test_only_a_rejection_of_the_first_command_is_definite(form, replies, outcome):
    client = Scripted(*replies)
    with pytest.raises(outcome) as raised:
        client.perform(FORMS[form].update, "r0", 5)
    assert raised.type is outcome
    assert len(client.sent) == len(client._current_call.requests) == len(replies)


def test_redirects_are_followed():
    client = Scripted(exceptions.MovedError("7 b:1"), exceptions.AskError("7 c:1"), "OK", "5")
    assert client.read("r0") == 5
    assert client.sent == ["a GET", "b GET", "c ASKING", "c GET"]


def test_a_read_counts_only_if_the_node_led_before_and_after_it():
    client = Scripted("role:master", "5", "role:slave", "4", info="role:master", nodes=2)
    with pytest.raises(NotLeader):
        client.read("r0")
    assert client.read("r0", "stale") == 4


@pytest.mark.parametrize(
    ("replies", "role"),
    [
        ([NOPERM, ["server", "redis", "role", "replica"]], "follower"),
        ([NOPERM, ["server", "redis", "role", "master"]], "leader"),
        ([UNKNOWN, UNKNOWN, ["slave", "b", 1]], "follower"),
        ([NOPERM, UNKNOWN, NOPERM, READONLY], "follower"),
        ([UNKNOWN, UNKNOWN, UNKNOWN, 0], "ready"),
    ],
)
def test_without_info_the_role_is_found_in_another_way_or_unknown(replies, role):
    status = Scripted(*replies, info=replies, nodes=2).status()
    assert (status.role, status.applied) == (role, 0)


@pytest.mark.parametrize(
    ("configuration", "variables", "password"),
    [
        ("redis-server --requirepass s3cret --save 60", {}, "s3cret"),
        ('requirepass old\nrequirepass "two words"\nredis-server redis.conf', {}, "two words"),
        ('sh -c exec redis-server --requirepass "$SECRET"', {"SECRET": "expanded"}, "expanded"),
        ("REDIS_ARGS=--requirepass stack", {}, "stack"),
        ("", {"REDIS_PASSWORD": "variable"}, "variable"),
        ("redis-server", {}, None),
    ],
)
def test_the_password_comes_from_the_compose_file(configuration, variables, password):
    assert Scripted(configuration=configuration, **variables).login == password


@pytest.mark.parametrize(
    ("configuration", "given", "login"),
    [
        ("redis-server --user default off --user app on >pw ~* +@all --save 60", "", ("app", "pw")),
        ("sh -c redis-server --user default off --user app on '>two words' '~*'", "", ("app", "two words")),
        ("user default off\nuser old off >gone\nuser app on >$SECRET ~*\nredis-server", "", ("app", "expanded")),
        ("user default on >own ~* +@all\nuser app on >pw\nredis-server", "", (None, "own")),
        ("requirepass main\nuser app on >pw\nredis-server", "", (None, "main")),
        ("requirepass main\nuser default off\nuser of-sentinel on >pw\nredis-server", "", (None, "main")),
        ("user default off\nuser app on >pw\nredis-cli --user app ping", "", ("app", "pw")),
        ("user default off\nuser one on >1\nuser two on >2\nredis-server", "", (None, "")),
        ("user default off\nuser one on >1\nuser two on >2\nredis-server", "one", ("one", "1")),
    ],
)
def test_an_acl_gives_the_login_unless_it_leaves_a_choice(configuration, given, login):
    client = Scripted(configuration=configuration, SECRET="expanded")
    client.username = given
    assert (client._user()[0], client._password()) == login


def test_a_replica_without_a_link_is_behind_even_a_new_primary():
    replica = Scripted("role:slave\r\nmaster_link_status:down\r\nslave_repl_offset:900\r\n").status()
    assert replica.applied < Scripted("role:master\r\nmaster_repl_offset:0\r\n").status().commit


def test_forms_touch_only_their_keys_and_never_give_the_key_a_short_expiry():
    assert f"{len(FORMS)} [forms]" in manual_page("database-clients.md").read_text()
    for words, _ in (step for form in FORMS.values() for commands in form for step in _parse(commands)):
        assert {"K", "T"} & {*words} or words in (["MULTI"], ["EXEC"], ["SLEEP"])
        assert not ({"PX", "PEXPIRE", "HPEXPIRE"} & {*words} and "K" in words)


@pytest.mark.parametrize(
    ("settings", "is_replicated", "subjects"),
    [
        ({}, False, ["appendonly"]),
        ({"appendonly": "yes"}, True, ["appendfsync", "zeros", "asynchronous"]),
        ({"appendonly": "yes", "appendfsync": "always", "aof-load-corrupt-tail-max-size": "4096"}, False, []),
    ],
)
def test_losses_by_design_follow_from_the_settings(settings, is_replicated, subjects):
    for subject, limit in zip(subjects, expected_losses(settings.get, is_replicated), strict=True):
        assert subject in limit.text


@pytest.mark.docker
@pytest.mark.parametrize("service", ["image: valkey/valkey", "image: unknown, expose: [6379]"])
def test_init_writes_a_subclass_and_says_what_the_settings_lose(service, tmp_path: Path):
    (tmp_path / "c.yml").write_text(f"services: {{db: {{{service}, command: --appendonly yes}}}}")
    code, out, err = run(tmp_path, "init", "--compose", "c.yml")
    assert code == 0, err
    assert "a guess" in out
    assert "Without `appendfsync always`" in out
    assert issubclass(plugins.load("system", str(tmp_path / "system.py")).client, Redis)


class Servers(ClientSystem):
    flags = ()

    async def start(self, node):
        address = ["--bind", node.layout.listen, "--port", str(node.layout.client_port)]
        return await start_server(node, ["redis-server", *address, "--dir", node.layout.data, *self.flags])


@pytest.mark.processes
@pytest.mark.skipif(not shutil.which("redis-server"), reason="needs redis-server")
@pytest.mark.parametrize(("commands", "workloads"), [("+@all", 3), ("+get +set", 1)])
def test_a_real_server_is_valid_with_the_commands_that_it_has(commands, workloads, tmp_path, monkeypatch):
    extend_main_phase(monkeypatch.setattr)
    system = Servers(Redis)
    system.flags = f"--user default on >opensesame77 ~raftstorm:* {commands}".split()
    options = {"cluster": "local", "nodes": 1, "time_limit": 1, "nemesis": "none", "load_shape": "deletes"}
    folder = raftstorm.run(
        system=system, results=str(tmp_path), param={"password": "opensesame77"}, forms="-hsetex-expired", **options
    )
    forms = folder.run()["forms"]
    assert (folder.verdict()["verdict"], forms["failing"]) == ("valid", {})
    assert len(folder.run()["options"]["workload"]) == workloads
    assert len(forms["tested"]) + len(forms["unsupported"]) == len(FORMS if workloads == 3 else REGISTERS) - 1


def test_transactions_and_scripts_have_several_writes():
    assert all(FORMS[name].update.count(";") >= 4 for name in FORMS if name.endswith("-multi"))
    assert all(FORMS[name].update.count("redis.call") > 1 for name in FORMS if name.endswith("-script"))


def test_half_of_the_keys_are_updated_through_two_forms_of_their_type():
    class Own(Redis):
        registers = Redis.registers | {"own": Form("GET K", "SET K V NX")}

    client, chooser, numbers = Own(), FormChooser(select_forms(Own.as_system()), seed=1), count()

    def forms(key, f):
        for _ in range(30):
            client._current_call = Call(chooser, next(numbers), invocation=Invocation(f=f, key=key, value=1))
            yield client.registers(key)

    updates = [{*forms(f"r{number}", "write")} for number in range(200)]
    assert 60 < sum(len(each) == 2 for each in updates) < 120
    assert all(len({(form.read, form.remove) for form in each}) == 1 for each in updates)
    assert {len(each) for each in updates if Own.registers.table["own"] in each} == {1}
    for number, used in enumerate(updates):  # a read lists every form that may have caused its result
        assert len({*forms(f"r{number}", "read")}) == 1
        assert {Own.registers.table[name] for name in client._current_call.forms} == used


@pytest.mark.parametrize(
    ("command", "password"),
    [
        *(
            (["--requirepass", each, "--save", ""], each)
            for each in ("pa;ss-W0rd", "tw0 Words!", "it's-L0ng", "$ecret99")
        ),
        (["sh", "-c", 'redis-server --requirepass "${SECRET:?required}"'], "from-variable"),
        (["sh", "-c", 'redis-server --requirepass "$(cat /run/secrets/redis)"'], "by-convention"),
    ],
)
def test_the_password_comes_from_the_command_and_is_masked(command, password):
    environment = {"SECRET": "from-variable", "REDIS_PASSWORD": "by-convention"}
    service = SimpleNamespace(volumes=[], environment=environment, entrypoint=None, command=command)
    client = Redis()
    client.node = SimpleNamespace(configuration=configuration(service), environment=environment)
    client.node.conceal = partial(Node.conceal, client.node)
    client.nodes = {}
    assert client._password() == password
    assert password in environment.values() or password not in mask(f"AUTH {password}")
