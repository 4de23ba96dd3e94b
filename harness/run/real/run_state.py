"""What the steps of a run on real nodes share: its plan, its event loop, its phases and run.json."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

from raftstorm.harness import plugins
from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.harness.errors import (
    DiskUnusable,
    RaftstormError,
    StartFailed,
)
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.provenance.run_description import with_images
from raftstorm.harness.run.progress import Display, echo_detail
from raftstorm.harness.run.real.deploy import Deployment
from raftstorm.harness.run.run_loop import RunLoop
from raftstorm.harness.steering.controller import Controller
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.store import RunFolder, make_folder, write_atomically

log = logging.getLogger("raftstorm")


class RunFile:
    """run.json, which is written again whenever a field is added."""

    def __init__(self, folder: RunFolder) -> None:
        self._folder = folder
        self.content: dict[str, Any] = {}

    def save(self, **fields: Any) -> None:
        """Updates run.json. Only the first write raises StoreError: a full disk must not abort the run later."""
        is_first_write = not self.content
        self.content |= fields
        try:
            self._folder.save_run(self.content)
        except StoreError as error:
            if is_first_write:
                raise
            log.error("%s", error)

    def save_images(self, plan: Plan, images: Mapping[str, Any]) -> None:
        self.save(images=images, tested=with_images(self.content["tested"], plan, images))

    def save_start_failure(self, plan: Plan, error: StartFailed) -> None:
        self.save(start_failure=error.stage, trouble=str(error))
        if error.images:
            self.save_images(plan, error.images)
        for service, text in error.logs.items():
            with suppress(StoreError):
                make_folder(self._folder.node_folder(service))
                write_atomically(self._folder.node_folder(service) / "build.log", text.encode())


class RunState:
    def __init__(self, plan: Plan, folder: RunFolder, display: Display, control: ControlServer) -> None:
        self.plan = plan
        """It changes as the run finds out what its servers are and can do."""
        self.system = plan.system
        self.folder = folder
        self.display = display
        self.control = control
        self.file = RunFile(folder)
        self.phases: list[dict[str, Any]] = []
        self.clock: Callable[[], int] = lambda: 0  # the run's time begins when the cluster is up
        self.steering: Controller | None = None
        """It executes a user's commands during the main phase."""
        self.loop = RunLoop(display.echo)
        name = plan.request.cluster_name or folder.name
        self.deployment = Deployment(plan, name, display, self.phase, folder, may_drop_disks=plan.has_default_disks)
        self.has_begun = False
        """True once the history may contain something worth checking."""
        self.is_recorded = False
        """True once the history and the logs are stored, and no error has ended the run."""
        self.disk_refusal: str | None = None
        """Set if a server has failed over a call that its disk lacks, and the run can be repeated without that disk."""

    @property
    def phase_name(self) -> str:
        return str(self.phases[-1]["name"])

    @contextmanager
    def phase(self, name: str, seconds: float | None = None) -> Iterator[None]:
        log.info("phase: %s", phase_label(name))
        self.display.progress.begin(name, seconds)
        command_handler = None
        if name == "main":
            self.control.cancel_startup = None
            if self.steering is not None:
                command_handler = self.steering.execute
        phase = {"name": name, "begin": self.clock()}
        self.phases.append(phase)
        self.control.set_handler(command_handler)
        self.control.enter_phase(name)  # a script sends its first command as soon as it sees this
        try:
            yield
        finally:
            self.control.set_handler(None)
            phase["end"] = self.clock()

    def echo_detail(self, text: str) -> None:
        echo_detail(self.display, text)

    @contextmanager
    def recording_errors(self) -> Iterator[None]:
        """Stores an error as `trouble` in run.json. The run is still checked, but cannot be valid."""
        try:
            yield
        except DiskUnusable:
            raise
        except RaftstormError as error:
            log.error("%s", error)
            self._append_trouble(str(error))
        except Exception as error:
            culprit = "Error in a plug-in" if plugins.raised_by_plugin(error) else "Internal error in raftstorm"
            log.exception(culprit)
            self._append_trouble(f"{culprit}: {plugins.describe(error)}; harness.log has the traceback.")

    def _append_trouble(self, message: str) -> None:
        message = mask(message, foreign=True)
        if message != self.file.content.get("trouble"):
            self.display.echo(message)
            self.file.save(trouble=f"{self.file.content.get('trouble', '')} {message}".strip())
