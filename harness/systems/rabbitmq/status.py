"""What a RabbitMQ node says about itself.

Its Raft groups cannot be seen from outside, but Erlang's erl_call makes a node evaluate an expression, in a few
milliseconds. Every queue has a group of its own; that of the queue `raftstorm`, which no client uses, stands for all of
them.
"""

from __future__ import annotations

import re
import shlex
from typing import Final, NamedTuple

from raftstorm.harness.errors import ControlError
from raftstorm.harness.node import Node

QUEUE: Final = "raftstorm"
COOKIE: Final = "raftstorm"
"""Erlang nodes with the same cookie trust each other."""
JOINING: Final = "joining"
"""The role of a node while there is no such queue."""

EXPRESSION: Final = f"""\
true = rabbit:is_running(),
Group = '%2F_{QUEUE}',
case ets:lookup(ra_state, Group) of
    [{{_, Role}}] ->
        {{ok, {{{{Index, Term}}, _}}, Leader}} = ra:local_query({{Group, node()}}, fun erlang:is_tuple/1, 500),
        Name = case Leader of {{_, Node}} -> Node; _ -> none end,
        lists:flatten(io_lib:format("~s ~b ~b ~s", [Role, Term, Index, Name]));
    [] ->
        Serving = [Node || Node <- mnesia:system_info(running_db_nodes), rabbit:is_running(Node)],
        lists:flatten(io_lib:format("{JOINING} 0 ~b none", [length(Serving)]))
end.
"""
"""Fails where the server is starting, or has paused itself."""


class Told(NamedTuple):
    """`leader`: a node's name. While there is no such queue, `applied` is how many nodes of the cluster serve."""

    role: str
    term: int
    applied: int
    leader: str | None


def erlang_name(node: Node) -> str:
    """Its host is the address at which other nodes reach it, so that cuts reach all that nodes say to each other."""
    return f"{node.name}@{node.peer_address.rpartition(':')[0]}"


async def ask_status(node: Node, timeout_s: float) -> Told | None:
    """None if the node does not serve, or not answer in time."""
    call = ["erl_call", "-name", erlang_name(node), "-c", COOKIE, "-e"]
    command = f"timeout -s KILL {timeout_s:g} {shlex.join(call)}"
    try:
        finished = await node.control.run(command, input=EXPRESSION.encode(), timeout_s=timeout_s + 5)
    except ControlError:
        return None
    said = re.search(r'"(\S+) (\d+) (\d+) (\S+)"', finished.stdout)
    if said is None:
        return None
    role, term, applied, leader = said.groups()
    return Told(role, int(term), int(applied), None if leader == "none" else leader.partition("@")[0])
