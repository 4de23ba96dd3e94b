from types import SimpleNamespace

import pytest

from raftstorm.harness.systems.poll_sessions import PollSessions

WORLD = object()
N1 = SimpleNamespace(host="10.0.0.1", port=7000)
N2 = SimpleNamespace(host="10.0.0.2", port=7000)


class Session:
    def __init__(self, world, node, timeout_s):
        self.is_closed = False

    def close(self):
        self.is_closed = True


def poll(sessions, node):
    with sessions.session(WORLD, node, 1.0) as session:
        assert not session.is_closed
        return session


def test_the_polls_of_a_node_share_a_session_until_the_monitor_stops():
    sessions = PollSessions(Session)

    with sessions.kept_open(WORLD):
        first = poll(sessions, N1)
        assert poll(sessions, N1) is first
        assert poll(sessions, N2) is not first

    assert first.is_closed


def test_without_a_monitor_each_poll_closes_its_session():
    assert poll(PollSessions(Session), N1).is_closed


def test_overlapping_polls_get_their_own_sessions_and_one_is_kept():
    sessions = PollSessions(Session)

    with sessions.kept_open(WORLD):
        with sessions.session(WORLD, N1, 1.0) as outer:
            inner = poll(sessions, N1)

        assert inner is not outer
        assert (inner.is_closed, outer.is_closed) == (False, True)


def test_a_failed_poll_does_not_leave_its_late_response_to_the_next():
    sessions = PollSessions(Session)

    with sessions.kept_open(WORLD):
        with pytest.raises(TimeoutError), sessions.session(WORLD, N1, 1.0) as failed:
            raise TimeoutError

        assert failed.is_closed
        assert poll(sessions, N1) is not failed
