"""Recognizes the redirections of a system whose client does not raise `NotLeader`.

A *standby* for a kind of operation is a node that failed all such requests even before the first fault. Any node may
become one after a failover. The roles in `status()` decide where they can, and the text of an error only otherwise.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Hashable, Mapping
from functools import lru_cache
from typing import Final

from raftstorm.checkers.cluster.node_timelines import LEADER, UNAVAILABLE
from raftstorm.checkers.cluster.responses import NOT_CONNECTED, TIMEOUTS, ResponseClass, classify, error_code, is_answer
from raftstorm.checkers.events import Event, EventType

_WORD: Final = re.compile(r"\w+")


@lru_cache(maxsize=256)
def error_template(error: str | None) -> str:
    """Returns an error without its words that have digits, such as keys, addresses and ids."""
    return " ".join(filter(str.isalpha, _WORD.findall(error or "")))


class Standbys:
    def __init__(self, polled_roles: Mapping[str, str | None]) -> None:
        self._polled_roles = polled_roles
        self._first_leaders: set[str] = set()
        self._servers: defaultdict[Hashable, set[str]] = defaultdict(set)
        self._errors: defaultdict[Hashable, set[tuple[str, str, str]]] = defaultdict(set)
        """For each kind of operation, the node, code and template of its errors before the first fault."""
        self._silent_codes = {*TIMEOUTS, *NOT_CONNECTED}
        """The errors that do not show that a node has decided to reject a request."""

    def observe(self, kind: Hashable, response: Event, *, is_before_faults: bool) -> None:
        if response.type is EventType.INFO:
            self._silent_codes.add(error_code(response.error))
        if not is_before_faults or response.node is None:
            return
        for node, role in self._polled_roles.items():
            if role == LEADER:
                self._first_leaders.add(node)
        if is_answer(response):
            self._servers[kind].add(response.served_by or response.node)
        elif classify(response) is ResponseClass.FAILED:
            self._errors[kind].add((response.node, error_code(response.error), error_template(response.error)))

    def is_redirection(self, kind: Hashable, response: Event) -> bool:
        """Returns whether an error is how a healthy standby responds."""
        if not self._errors[kind]:  # as in most systems, where no request fails before the faults
            return False
        node, code, servers = response.node or "", error_code(response.error), self._servers[kind]
        usual = {(code, template) for standby, code, template in self._errors[kind] if standby not in servers}
        is_usual_code = any(code == each for each, _ in usual)
        if servers and servers <= self._first_leaders:  # only leaders serve it
            is_follower = self._polled_roles.get(node) not in (LEADER, UNAVAILABLE, None)
            return is_usual_code or (bool(usual) and is_follower and code not in self._silent_codes)
        if node not in servers or len(servers) == 1:
            return is_usual_code
        # Several nodes served it. If a follower did so beside its leader, no change of role excuses them.
        return servers.isdisjoint(self._first_leaders) and (code, error_template(response.error)) in usual
