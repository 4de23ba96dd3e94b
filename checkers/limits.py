"""A limit is something that a server's settings give up by design, such as durability without a log."""

from __future__ import annotations

import msgspec

from raftstorm.checkers.promises import withdrawal_line


class Limit(msgspec.Struct, frozen=True):
    """A promise that the servers' settings cannot keep. run.json stores these under `limits`."""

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

    @property
    def option(self) -> str:
        return self.withdrawal or withdrawal_line(",".join(self.promises), has_class=False)

    def __contains__(self, words: str) -> bool:
        """The ready-made clients used to yield sentences, which a subclass may filter."""
        return words in str(self)

    def __str__(self) -> str:
        effect = "accept that" if self.withdrawal else "stop all checks of that data"
        return f"{self.text} To {effect}, pass {self.option}" if self.promises else self.text
