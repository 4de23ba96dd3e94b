"""A limit is something that a server's settings give up by design, such as durability without a log."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.promises import withdrawal_line


class Limit(msgspec.Struct, frozen=True):
    """A promise that the servers' settings cannot keep. run.json stores these in `settings_readings`."""

    text: str
    promises: tuple[str, ...] = ()
    """The promises that it concerns. Without any, it is only a warning."""
    faults: tuple[str, ...] = ()
    """The classes of fault that break them: "restart", "power failure", "disk fault" or "failover". Without any, they
    break even in a run without faults."""
    containing: str = ""
    """If it is set, the limit explains only the anomalies that have this text."""
    withdrawal: str = ""
    """The option with which a test accepts the limit. By default, that is `--not-promised` with the promises."""
    level: str = ""
    """For a limit of isolation, the level that still holds. The limit explains nothing that this level forbids."""
    survives_shutdown: bool = False
    """True if a server that is stopped gracefully loses nothing."""
    nodes: tuple[str, ...] = ()
    """The servers that have it, unless all do. The run fills this in."""

    @property
    def option(self) -> str:
        return self.withdrawal or withdrawal_line(",".join(self.promises), has_class=False)

    def __str__(self) -> str:
        effect = "accept that" if self.withdrawal else "stop all checks of that data"
        if self.withdrawal.startswith("--expected"):  # a single run stays invalid
            effect = "let a search or a night go past that"
        text = f"On {', '.join(self.nodes)}: {self.text}" if self.nodes else self.text
        return f"{text} To {effect}, pass {self.option}" if self.promises else text


class SettingsReading(msgspec.Struct, frozen=True):
    """The limits that one server had at one time, and its role then."""

    node: str
    time: int
    limits: tuple[Limit, ...]
    role: str | None = None
    is_final: bool = False
    """True at the end of the run, and False before its first fault."""


def with_nodes(readings: Iterable[SettingsReading]) -> dict[Limit, Limit]:
    """Maps each limit that a server had before the faults to a copy that names those servers."""
    first = {each.node: each.limits for each in readings if not each.is_final}
    having = {limit: tuple(node for node in first if limit in first[node]) for own in first.values() for limit in own}
    return {limit: replace(limit, nodes=nodes if len(nodes) < len(first) else ()) for limit, nodes in having.items()}
