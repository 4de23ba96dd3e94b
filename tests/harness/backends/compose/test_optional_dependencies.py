"""`required: false` in `depends_on`. Compose 1 rejects that key, so these tests use stand-ins for containers."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from raftstorm.harness.backends.compose.service_definition import COMPLETED, HEALTHY
from raftstorm.harness.backends.compose.startup import Startup
from raftstorm.harness.errors import StartFailed
from tests.harness.backends.compose.test_topology import load


def start(condition, required):
    """Starts a service for each item of `required`, after `seed`, which fails. Returns the notices."""
    services = {"seed": {"image": "seed"}}
    for number, each in enumerate(required):
        services[f"api{number}"] = {"image": "api", "depends_on": {"seed": {"condition": condition, "required": each}}}
    containers, notices = {}, []
    for name, service in load(services).services.items():
        containers[name] = AsyncMock(service=service, health_deadline_s=0, health_interval_s=lambda _: 0)
        containers[name].exit_code.return_value = 1 if name == "seed" else None
        containers[name].log_tail.return_value = ""
    asyncio.run(Startup(containers, {}, 60, None, jobs={"seed": 60}, doubtful=(), notify=notices.append).run())
    containers["api0"].start.assert_awaited_once()
    return notices


@pytest.mark.parametrize("condition", [COMPLETED, HEALTHY, "service_started"])
def test_an_optional_dependency_may_fail(condition):
    [warning] = start(condition, required=[False])
    assert warning.startswith("warning: an optional dependency failed. Service seed exited with code 1.")


def test_it_may_not_if_another_service_requires_it():
    with pytest.raises(StartFailed, match="seed exited with code 1"):
        start(COMPLETED, required=[False, True])
