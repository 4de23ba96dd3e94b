"""Secrets are found wherever a resolved compose file has them. All values are made up."""

from __future__ import annotations

import base64
import json

import pytest

from raftstorm.harness.backends.compose import secret_values
from raftstorm.results.storage.masking import Secrets

SECRET = "zq7-Made.up"


@pytest.fixture
def read(monkeypatch, tmp_path_factory):
    secrets = Secrets()
    monkeypatch.setattr(secret_values, "known_secrets", lambda: secrets)

    def register(service, **sections):
        config = {"services": {"db-1": service}, **sections}
        file = tmp_path_factory.mktemp("stack") / "compose.yml"
        file.write_text(json.dumps(config))
        secret_values.register_secrets(config, [file])
        return secrets

    return register


@pytest.mark.parametrize(
    "service",
    [
        {"environment": {"DB_PASSWORD": SECRET}},
        {"build": {"args": [f"DB_PASSWORD={SECRET}"]}},
        {"environment": {"REDIS_ARGS": f"--requirepass {SECRET} --appendonly yes"}},
        {"environment": {"DSN": f"postgres://me:{SECRET}@db/app"}},
        {"environment": {"DSN": f"host=db password={SECRET} user=me"}},
        {"environment": {"DSN": f"me:{SECRET}@tcp(db:3306)/app"}},
        {"environment": {"CONFIG": f'{{"port": 1, "password": "{SECRET}"}}'}},
        {"command": ["redis-server", "--requirepass", SECRET]},
        {"command": f"redis-server --masterauth '{SECRET}'"},
        {"command": ["redis-server", "--user", "app", "on", f">{SECRET}"]},
        {"entrypoint": ["server", f"--password={SECRET}"]},
        {"entrypoint": ["sh", "-c", f"set -e\nPGPASSWORD={SECRET} psql -c 'select 1'\nexec server"]},
        {"healthcheck": {"test": ["CMD", "redis-cli", "-a", SECRET, "ping"]}},
        {"healthcheck": {"test": ["CMD-SHELL", f"mysqladmin ping -uroot -p{SECRET}"]}},
        {"healthcheck": {"test": f"curl -u admin:{SECRET} localhost"}},
        {"healthcheck": {"test": ["CMD", "curl", "-H", f"Authorization: Bearer {SECRET}", "localhost"]}},
        {"labels": {"com.example.api-token": SECRET}},
        {"build": {"args": {"NPM_TOKEN": SECRET}}},
    ],
)
def test_a_secret_of_a_service_is_masked(read, service):
    assert "zq7" not in read(service).mask(f"cannot use {SECRET}.")


def test_configs_and_mounted_files_are_searched(read, tmp_path):
    (tmp_path / "redis.conf").write_text("port 6379\nrequirepass zq7-Mounted  # for now\n")
    configs = {"inline": {"content": "[db]\npassword = zq7-Inline\nuser = app-user-1\n"}}
    secrets = read({"volumes": [{"type": "bind", "source": str(tmp_path)}]}, configs=configs)
    assert secrets.mask("zq7-Mounted zq7-Inline app-user-1") == "[masked requirepass] [masked password] app-user-1"


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("server.json", '{"acl": {"token": "zq7-Mounted"}}'),
        ("server.hcl", 'storage "postgresql" {\n  password = "zq7-Mounted"\n}'),
        ("users.xml", "<default><password>zq7-Mounted</password></default>"),
        (".env", "DB_PASSWORD=zq7-Mounted"),
        (".env.test", "DB_PASSWORD=zq7-Mounted"),
    ],
)
def test_each_kind_of_configuration_in_a_mounted_directory_is_searched(read, tmp_path, name, text):
    for number in range(250):
        (tmp_path / f"-{number}.txt").touch()
    (tmp_path / name).write_text(text)
    assert "masked" in read({"volumes": [{"type": "bind", "source": str(tmp_path)}]}).mask("zq7-Mounted")


def test_an_argument_with_spaces_is_one_secret(read):
    assert read({"command": ["server", "--password", "zq7 and More"]}).mask("zq7 and More") == "[masked password]"


def test_base64_hides_no_secret(read):
    secrets = read({"environment": {"DB_PASSWORD": SECRET}})
    for user in ("", "a:", "me:", "you:"):
        assert b"[masked DB_PASSWORD]" in secrets.mask(base64.b64encode(f"{user}{SECRET}".encode()))


@pytest.mark.parametrize("value", ["x", "postgres", "db-1", "1234"])
def test_a_short_or_public_word_is_masked_only_where_it_is_the_secret(read, value):
    secrets = read({"image": "postgres:17", "environment": {"DB_PASSWORD": value}})
    log = f"{value} starts with {{'DB_PASSWORD': '{value}'}} at db://me:{value}@db"
    assert secrets.mask(log, foreign=True) == (
        f"{value} starts with {{'DB_PASSWORD': '[masked DB_PASSWORD]'}} at db://me:[masked DB_PASSWORD]@db"
    )
    assert secrets.mask(log) == log


def test_switches_paths_and_references_are_no_secrets(read):
    environment = {"ALLOW_EMPTY_PASSWORD": "yes", "TLS_KEY": "/certs/server.key", "PASSWORD_FILE": "password.txt"}
    secrets = read({"environment": environment, "command": ["sh", "-c", "server --password $DB_PASSWORD"]})
    log = "ALLOW_EMPTY_PASSWORD=yes /certs/server.key password.txt $DB_PASSWORD"
    assert secrets.mask(log, foreign=True) == log


def test_a_replay_gets_back_each_of_two_values_with_one_name(read):
    secrets = read({"environment": {"PASSWORD": "zq7-First"}, "build": {"args": {"PASSWORD": "zq7-Second"}}})
    stored = secrets.mask("logins=zq7-First,zq7-Second")
    assert ("zq7" in stored, secrets.reveal(stored)) == (False, "logins=zq7-First,zq7-Second")


def test_a_dockerfile_is_searched(read, tmp_path):
    (tmp_path / "Dockerfile").write_text(f"FROM scratch\nENV DB_PASSWORD={SECRET}\n")
    assert read({"build": {"context": str(tmp_path)}}).mask(SECRET) == "[masked DB_PASSWORD]"


def test_the_digest_of_a_service_is_what_it_was_without_masking(read):
    secrets = read({"command": ["redis-server", "--requirepass", SECRET]})
    assert secrets.mask_variables(SECRET.encode()) == SECRET.encode()
