"""The harness's exceptions.

RaftstormError             reported to the user in one sentence, with exit code 3
  BadInput                 an option or input file is invalid
    UntrustedCode          a result from elsewhere names code or hosts
  CannotRun                a prerequisite is missing: the engine, an image, a host
    PluginError            a plug-in raised an unexpected exception
    StartFailed            the system cannot be built or started; in a nightly run, a failure of that commit
    WrongGuess             a starting cluster contradicts its inferred topology, and starts again
    OutOfCapacity          the backend has no room for another cluster
    HelperFailed           one of the harness's own processes or containers failed; never a finding
    ControlError           a node could not be controlled; a harness error, never a finding
      DiskUnusable         a faulty disk cannot be mounted, or the servers do not work on it
      ServerEnded          a server exited immediately
  HealFailed               faults could not be healed in time
  StoreError               a run directory cannot be created, found or read (results/storage/errors.py)
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Any, Literal

from raftstorm.errors import RaftstormError as RaftstormError


class WarningText(str):
    """A line for the user that is a warning. The Python API, which prints nothing, passes it to `warnings.warn`."""

    message: str


def warning(message: str) -> WarningText:
    text = WarningText(f"warning: {message}")
    text.message = message
    return text


class BadInput(RaftstormError):
    pass


class UntrustedCode(BadInput):
    """A stored result names code or hosts that may be used only if the user passes these `options`."""

    def __init__(self, options: Mapping[str, str]) -> None:
        self.flags = [word for name, value in options.items() for word in (f"--{name}", value)]
        names = " and ".join(f"--{name}" for name in options)
        super().__init__(f"This result was not made here, so its {names} will only be used if you name the value.")


class CannotRun(RaftstormError):
    pass


class PluginError(CannotRun):
    """A plug-in raised an unexpected exception."""


class StartFailed(CannotRun):
    """The system under test could not be built, exited while starting, or did not become ready in time."""

    def __init__(
        self, message: str, stage: Literal["build", "start", "ready"] = "start", logs: Mapping[str, str] | None = None
    ) -> None:
        super().__init__(message)
        self.stage = stage
        self.logs = logs or {}
        """The output of the failed build, by service."""
        self.images: Mapping[str, Any] = {}
        """The cluster's images, if it was created."""


class FixedClock(BadInput):
    """A run has clock faults, but its servers turned out to have no clocks of their own."""


class WrongGuess(CannotRun):
    """The running cluster contradicts the topology that its backend inferred, and must start again with `services`."""

    def __init__(self, changes: Sequence[str], services: Sequence[str], outsiders: Mapping[str, str]) -> None:
        super().__init__("; ".join(changes) or "the guesses hold, but checking them may have disturbed the servers")
        self.changes = changes
        self.services = tuple(services)
        self.outsiders = outsiders
        """The services that turned out to be no nodes, with the reasons."""


class NameTaken(CannotRun):
    """Another cluster on this machine has the run's name."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"A cluster for a run named {name!r} already exists: choose another --name, or remove the cluster with "
            "`raftstorm clean`."
        )
        self.name = name


class OutOfCapacity(CannotRun):
    """The backend has run out of something that each cluster needs. It may work once other clusters are gone."""


class HelperFailed(CannotRun):
    """A process or container of the harness has failed. `disk_of` names a node that has thereby lost its disk."""

    def __init__(self, message: str, disk_of: str | None = None) -> None:
        super().__init__(message)
        self.disk_of = disk_of


class ControlError(CannotRun):
    pass


class AgentExited(ControlError):
    """A node's agent has died, although the node could still be reached."""

    def __init__(self, *arguments: object) -> None:
        super().__init__(*arguments)
        self.noticed_s = time.monotonic()


class DiskUnusable(ControlError):
    """A faulty disk cannot be mounted, or the servers do not work on it. A run that can do without it starts again."""


class ServerEnded(ControlError):
    """A server exited right after it was started. `last_line` is the last line of its output."""

    def __init__(self, node: str, output: str) -> None:
        lines = output.strip().splitlines()
        self.last_line = lines[-1].strip() if lines else ""
        super().__init__(f"Node {node} exited immediately after starting: {' / '.join(lines) or 'it printed nothing'}")


class HealFailed(RaftstormError):
    """Faults were still in effect at the deadline. Each entry of `problems` names a node or fault."""

    def __init__(self, problems: Sequence[str], deadline_s: float) -> None:
        self.problems = tuple(problems)
        summary = "; ".join(problem.rstrip(".") for problem in problems)
        super().__init__(f"The cluster could not be healed within {deadline_s:g} s: {summary}.")
