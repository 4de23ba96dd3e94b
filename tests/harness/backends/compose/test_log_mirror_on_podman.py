"""Attaching to an exited container resets its exit code on Podman."""

from unittest.mock import Mock

import pytest

from raftstorm.harness.backends.compose.log_mirror import _attach_again


@pytest.mark.parametrize(
    ("is_podman", "is_running", "attaches"), [(True, False, False), (True, True, True), (False, False, True)]
)
def test_only_docker_is_attached_to_while_stopped(is_podman, is_running, attaches):
    api = Mock(**{"inspect_container.return_value": {"State": {"Running": is_running}}})
    _attach_again(api, "db", is_podman)
    assert api.attach_socket.called is attaches
