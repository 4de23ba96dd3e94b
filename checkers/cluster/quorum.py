"""Decides whether a node can reach a majority while links are cut and nodes are stopped."""

from __future__ import annotations

from collections.abc import Collection, Set


def reaches_majority(node: str, members: Collection[str], cut: Set[str], stopped: Collection[str] = ()) -> bool:
    """Returns True if a node can exchange messages with a majority of `members`, counting itself if it is one.

    `cut` holds links in the form "n1->n2". A link that is cut in either direction carries no exchange."""
    running = [peer for peer in members if peer not in stopped]
    reached = [peer for peer in running if cut.isdisjoint((f"{node}->{peer}", f"{peer}->{node}"))]
    return 2 * len(reached) > len(members)
