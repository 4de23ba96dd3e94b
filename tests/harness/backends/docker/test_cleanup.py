"""Label-based cleanup, against a fake engine."""

from __future__ import annotations

import threading
from types import SimpleNamespace
from typing import Any

import docker.errors
import pytest
import requests

from raftstorm.harness.backends.docker import cleanup
from raftstorm.harness.backends.docker.cleanup import CleanupResult, clean
from raftstorm.harness.backends.docker.engine import KEEP_LABEL, OWNER_LABEL, RUN_LABEL, USER_LABEL
from raftstorm.harness.backends.docker.image import default_tag
from raftstorm.harness.backends.owner_process import user
from raftstorm.harness.errors import CannotRun

ALIVE, DEAD = "alive", "dead"


class FakeEngine:
    """Has a container, a network and a volume per owner.

    The containers in `late` appear only when their network is being removed.
    """

    def __init__(self, things: dict[str, dict[str, str]], tags: list[str] | None = None, late: str = "") -> None:
        self.things = things
        self.late = late
        self.removed: list[str] = []
        self.api = self
        self.images = SimpleNamespace(
            list=lambda **_: [SimpleNamespace(tags=[tag]) for tag in tags or []], remove=self.removed.append
        )

    def left(self, kind: str) -> dict[str, dict[str, str]]:
        return {name: labels for name, labels in self.things.items() if f"{kind}-{name}" not in self.removed}

    def containers(self, **_: Any) -> list[dict[str, Any]]:
        there = {name: labels for name, labels in self.left("c").items() if name != self.late}
        return [{"Names": [f"/c-{name}"], "Labels": labels} for name, labels in there.items()]

    def networks(self, **_: Any) -> list[dict[str, Any]]:
        return [{"Id": f"id-{name}", "Name": f"n-{name}", "Labels": labels} for name, labels in self.left("id").items()]

    def volumes(self, **_: Any) -> dict[str, Any]:
        return {"Volumes": [{"Name": f"v-{name}", "Labels": labels} for name, labels in self.left("v").items()]}

    def version(self) -> dict[str, Any]:
        return {"Version": "28.5.2"}

    def remove_container(self, name: str, **_: Any) -> None:
        self.removed.append(name)

    def remove_network(self, name: str) -> None:
        if name == f"id-{self.late}":
            self.late = ""
            raise docker.errors.APIError("network has active endpoints")
        self.removed.append(name)

    def remove_volume(self, name: str, force: bool) -> None:
        self.removed.append(name)

    def close(self) -> None:
        pass


def labels(run: str, owner: str | None, *, keep: bool = False) -> dict[str, str]:
    owned = {} if owner is None else {OWNER_LABEL: owner}
    return {RUN_LABEL: run, USER_LABEL: user(), **owned, **({KEEP_LABEL: "true"} if keep else {})}


THINGS = {
    "running": labels("running", ALIVE),
    "running-kept": labels("running-kept", ALIVE, keep=True),
    "crashed": labels("crashed", DEAD),
    "kept": labels("kept", DEAD, keep=True),
    "by-hand": labels("by-hand", None),
}


@pytest.fixture
def engine(monkeypatch: pytest.MonkeyPatch) -> FakeEngine:
    engine = FakeEngine(
        THINGS, [default_tag(), f"{default_tag()}-variant", "raftstorm/node:old", "raftstorm/node:old-variant"]
    )
    monkeypatch.setattr(cleanup, "connect", lambda: engine)
    monkeypatch.setattr(cleanup, "alive", lambda owner: owner == ALIVE)
    return engine


@pytest.mark.parametrize(
    ("force", "gone"), [(False, ["crashed", "kept"]), (True, ["by-hand", "crashed", "kept", "running", "running-kept"])]
)
def test_clean(engine: FakeEngine, force: bool, gone: list[str]) -> None:
    assert clean(force=force).removed == [
        f"{len(gone)} {kind}s: {', '.join(f'{kind[0]}-{name}' for name in gone)}"
        for kind in ("container", "network", "volume")
    ]
    assert sorted(engine.removed) == sorted(f"{kind}-{name}" for kind in ("c", "id", "v") for name in gone)


def test_what_other_users_have_kept_is_removed_only_by_force(engine: FakeEngine) -> None:
    engine.things = {
        "theirs": labels("theirs", DEAD, keep=True) | {USER_LABEL: "ann (1001)"},
        "of-0.15": {RUN_LABEL: "of-0.15", OWNER_LABEL: DEAD, KEEP_LABEL: "true"},
        "crashed": labels("crashed", DEAD) | {USER_LABEL: "ann (1001)"},
    }
    cleaned = clean()
    assert (cleaned.kept_by_others, cleaned.in_use) == (["of-0.15, by an unknown user", "theirs, by ann (1001)"], [])
    assert sorted(engine.removed) == ["c-crashed", "id-crashed", "v-crashed"]
    assert clean(force=True).removed[0] == "2 containers: c-of-0.15, c-theirs"


def test_next_run_removes_only_crashed_clusters(engine: FakeEngine) -> None:
    assert cleanup.clean_crashed(engine).containers == ["c-crashed"]  # type: ignore[arg-type]


def test_resources_created_during_cleanup_are_removed() -> None:
    """The harness was killed while the engine was still creating a container."""
    engine = FakeEngine({"crashed": labels("crashed", DEAD)}, late="crashed")
    cleaned = cleanup.remove_run(engine, "crashed")  # type: ignore[arg-type]
    assert (cleaned.containers, cleaned.networks, cleaned.volumes) == (["c-crashed"], ["n-crashed"], ["v-crashed"])


class NetworkedEngine(FakeEngine):
    """Its containers are on a network."""

    def __init__(self, version: str) -> None:
        super().__init__({name: labels("run", DEAD) for name in "abc"})
        self.version = lambda: {"Version": version}

    def containers(self, **_: Any) -> list[dict[str, Any]]:
        return [each | {"NetworkSettings": {"Networks": {"net": {}}}} for each in super().containers()]


@pytest.mark.parametrize(("version", "together"), [("20.10.24+dfsg1", False), ("23.0.0", True)])
def test_containers_leave_a_network_together_only_on_engines_that_allow_it(version: str, together: bool) -> None:
    engine, all_arrived = NetworkedEngine(version), threading.Barrier(3)

    def remove_container(name: str, **_: Any) -> None:
        try:
            all_arrived.wait(60 if together else 0.05)
        except threading.BrokenBarrierError:
            assert not together
        engine.removed.append(name)

    engine.remove_container = remove_container
    assert cleanup.remove_run(engine, "run").containers == ["c-a", "c-b", "c-c"]
    assert all_arrived.broken != together


def test_an_engine_that_hangs_is_asked_once_and_needs_a_restart() -> None:
    engine, asked = NetworkedEngine("20.10.24"), []

    def remove_container(name: str, **_: Any) -> None:
        asked.append(name)
        raise requests.ReadTimeout

    engine.remove_container = remove_container
    with pytest.raises(CannotRun, match="needs a restart"):
        cleanup.remove_run(engine, "run")
    assert asked == ["c-a"]


def test_leftovers_match_what_clean_removes(engine: FakeEngine) -> None:
    assert cleanup.leftovers(engine) == ["crashed", "kept"]  # type: ignore[arg-type]


def test_old_images_are_removed_on_request(engine: FakeEngine) -> None:
    assert clean(images=True).removed[-1] == "2 images: raftstorm/node:old, raftstorm/node:old-variant"


def test_result_is_truthy_if_anything_was_removed() -> None:
    assert not CleanupResult()
    assert CleanupResult(volumes=["v"])
