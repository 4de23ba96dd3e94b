"""Pulls and builds with a broken credential helper: the real Docker library against a fake engine."""

from __future__ import annotations

import base64
import io
import json
import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import docker
import pytest
import requests
from urllib3 import HTTPResponse

from raftstorm.harness.backends.docker.image import ensure
from raftstorm.harness.backends.docker.image.base import PREFERRED, find_base, pull
from raftstorm.harness.errors import CannotRun

HELPERS = {"missing": None, "fails": "echo keychain locked; exit 1", "garbage": "echo hello", "empty": "echo {}"}


class FakeEngine(requests.adapters.BaseAdapter):
    """An engine that has only `images`, and answers every pull and build with `event`."""

    def __init__(self) -> None:
        self.images, self.event, self.posts = set(), {"status": "done"}, []

    def send(self, request: Any, **options: Any) -> requests.Response:
        response = requests.Response()
        found = request.method == "POST" or any(f"/images/{name}/" in request.url for name in self.images)
        body = self.event if request.method == "POST" else {"Id": "1"} if found else {"message": "No such image"}
        response.status_code, response.request, response.url = 200 if found else 404, request, request.url
        stream = type("Unchunked", (io.BytesIO,), {"chunked": False})(json.dumps(body).encode())
        response.raw = HTTPResponse(stream, preload_content=False)
        if request.method == "POST":
            self.posts.append(request)
            self.images.update(parse_qs(urlsplit(request.url).query).get("t", ()))  # the tag of a build
        return response

    def close(self) -> None:
        pass


@pytest.fixture
def fake() -> FakeEngine:
    return FakeEngine()


@pytest.fixture
def client(fake: FakeEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[docker.DockerClient]:
    (tmp_path / "config.json").write_text('{"credsStore": "fake", "credHelpers": {"other.example": "fake"}}')
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    with closing(docker.DockerClient(f"unix://{tmp_path}/none.sock", version="1.44")) as client:
        client.api.mount("http+docker://", fake)
        yield client


def install_helper(folder: Path, script: str | None) -> None:
    if script is not None:
        (folder / "docker-credential-fake").write_text(f"#!/bin/sh\n{script}\n")
        (folder / "docker-credential-fake").chmod(0o755)


def logins(fake: FakeEngine) -> list[Any]:
    return [json.loads(base64.urlsafe_b64decode(request.headers["X-Registry-Auth"])) for request in fake.posts]


def test_a_build_runs_no_helper(client: docker.DockerClient, fake: FakeEngine, tmp_path: Path) -> None:
    install_helper(tmp_path, f": > {tmp_path}/called; exit 1")
    fake.images.add(PREFERRED)
    ensure(lambda line: None, client)
    assert ["/build?" in request.url for request in fake.posts] == [True]
    assert not (tmp_path / "called").exists()


@pytest.mark.processes
@pytest.mark.parametrize("helper", HELPERS)
def test_a_pull_is_anonymous(client: docker.DockerClient, fake: FakeEngine, tmp_path: Path, helper: str) -> None:
    install_helper(tmp_path, HELPERS[helper])
    assert find_base(client, lambda line: None) == PREFERRED
    assert logins(fake) == [{}]


@pytest.mark.processes
def test_a_working_helper_is_used(client: docker.DockerClient, fake: FakeEngine, tmp_path: Path) -> None:
    install_helper(tmp_path, """echo '{"Username": "u", "Secret": "s"}'""")
    pull(client, "other.example/db:1", lambda line: None)
    assert logins(fake) == [{"ServerAddress": "other.example", "Username": "u", "Password": "s"}]


@pytest.mark.processes
def test_a_failed_pull_gives_every_reason(
    client: docker.DockerClient, fake: FakeEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_helper(tmp_path, HELPERS["fails"])
    fake.event = {"error": "toomanyrequests"}
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none.sock")
    with pytest.raises(CannotRun, match=r"bookworm-slim: toomanyrequests\. .*keychain locked.*needs root"):
        find_base(client, lambda line: None)


def test_a_build_announces_itself_and_each_step_once(client: docker.DockerClient, fake: FakeEngine) -> None:
    fake.event = {"stream": "step: installing\nMoving old data out of the way\nMoving old data out of the way\n"}
    details, announced = [], []
    for _ in range(2):  # the second call finds the image
        tag = ensure(details.append, client, announce=announced.append, advice="Be patient.")
    assert announced == [
        "Building the node image. This happens once, and can take a few minutes. Be patient.",
        f"  pulling {PREFERRED}",
        f"  building {tag} on {PREFERRED}",
        "  installing",
    ]
    assert details[-3:] == ["installing"] * 3, "every line of output is a chance to interrupt the build"
