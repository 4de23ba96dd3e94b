"""Which place a run takes where none was named."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from raftstorm.harness.cluster.docker import engine
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.execution.deploy import AUTO, _check_limits, choose_backend


class Engine:
    def close(self) -> None:
        pass


def test_docker_where_an_engine_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "connect", Engine)
    assert choose_backend(AUTO) == ("docker", "")


def test_local_processes_where_none_does(monkeypatch: pytest.MonkeyPatch) -> None:
    def connect() -> None:
        raise CannotRun("No Docker engine answers at x: install one.")

    monkeypatch.setattr(engine, "connect", connect)
    cluster, sentence = choose_backend(AUTO)
    assert cluster == "local"
    assert sentence == (
        "No Docker engine answers at x: install one. Nodes are local processes instead (--cluster local)."
    )
    assert choose_backend(AUTO, image="mine") == ("docker", ""), "who names an image means containers"
    assert choose_backend("sim") == ("sim", "")
    assert choose_backend("nonsense") == ("nonsense", "")


def test_faults_that_take_limits_where_the_engine_has_none() -> None:
    """They are refused before anything is made, with what to ask for instead."""
    client: Any = SimpleNamespace(info=lambda: {"CpuCfsQuota": False, "MemoryLimit": False})
    _check_limits(("kill", "pause"), client)
    with pytest.raises(BadInput, match=r"no cpu and memory faults here.*: give --nemesis kill,pause\.$"):
        _check_limits(("cpu", "kill", "memory", "pause"), client)
