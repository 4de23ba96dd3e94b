"""Builds that use the image of another service."""

import shutil

import pytest

from raftstorm.harness.backends.compose import cli
from raftstorm.harness.errors import BadInput


def test_a_build_brings_the_services_that_it_needs(tmp_path, monkeypatch):
    services = {
        "tools": {"build": {"context": "tools"}, "profiles": ["build"]},
        "base": {"build": {"context": "base", "additional_contexts": {"t": "service:tools"}}, "scale": 0},
        "db": {"build": {"context": "db", "additional_contexts": {"b": "service:base", "files": "../files"}}},
    }
    monkeypatch.setattr(cli, "compose_command", list)
    monkeypatch.setattr(cli, "_config", lambda *_, **__: ({"services": services}, ""))
    (tmp_path / "compose.yml").touch()
    build = cli.resolve(str(tmp_path / "compose.yml"))[0]["services"]["db"]["build"]
    complete = cli.with_base_builds({"db": {"build": build, "image": "ours:1"}})
    assert {name: each["build"]["context"] for name, each in complete.items()} == {name: name for name in services}
    assert len({each["image"] for each in complete.values()}) == 3


@pytest.mark.processes
@pytest.mark.skipif(not shutil.which("docker-compose"), reason="docker-compose is not installed")
def test_compose_1_gets_the_advice_to_upgrade(tmp_path):
    (tmp_path / "compose.yml").write_text("services: {db: {build: {context: ., additional_contexts: {a: b}}}}")
    if cli.compose_command() != ["docker-compose"]:
        pytest.skip("a newer Compose is installed")
    with pytest.raises(BadInput, match="install a newer Compose"):
        cli.resolve(str(tmp_path / "compose.yml"))
