"""The place of a run: a cluster that is up, with the system installed and started on every node.

Bringing it up takes what a dead harness left behind out of the way first, and builds the node image where the
project's own is missing. Whatever goes wrong, what was brought up is taken down again, unless it is to be kept.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, closing
from dataclasses import dataclass
from threading import Event
from typing import TYPE_CHECKING, Final

from raftstorm.harness import plugins
from raftstorm.harness.cluster.cluster import Cluster
from raftstorm.harness.cluster.docker import fuse
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.execution import tcpdump
from raftstorm.harness.run.config import server_binary
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.limitations import skipped_faults
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.progress import Display, Progress
from raftstorm.harness.system import Demanding, System

if TYPE_CHECKING:
    from docker import DockerClient

AUTO: Final = "auto"
Phase = Callable[[str], AbstractContextManager[None]]


@dataclass(frozen=True)
class Deployment:
    """What it takes to bring up a place. `name`: the run's."""

    plan: Plan
    name: str
    shown: Display
    progress: Progress
    phase: Phase


@asynccontextmanager
async def deploy_cluster(opening: Deployment, system: System) -> AsyncIterator[Cluster]:
    """Up on entry, down on exit. Raises BadInput, CannotRun."""
    experiment = opening.plan.experiment
    cluster = await _MAKERS[experiment.cluster](opening)
    try:
        with opening.phase("cluster up"):
            await cluster.up()
            if opening.plan.server is not None:
                await server_binary.upload(opening.plan.server, cluster.nodes, system)
            await system.install(cluster.nodes, experiment.system_options)
            await asyncio.gather(*(system.start(node) for node in cluster.nodes))
        yield cluster
    finally:
        if experiment.keep and cluster.nodes:
            cluster.leave()
            _say_kept(cluster, opening.shown)
        else:
            with opening.phase("cluster down"):
                await cluster.down()


def choose_backend(asked: str, *, image: str | None = None) -> tuple[str, str]:
    """Where a run's nodes are to be, and a sentence about it where there is something to say: `auto` is Docker where an
    engine answers, or where a node image was asked for, and otherwise this machine's processes."""
    if asked != AUTO or image is not None:
        return "docker" if asked == AUTO else asked, ""
    from raftstorm.harness.cluster.docker.engine import connect

    try:
        connect().close()
    except CannotRun as error:
        return "local", f"{error} Nodes are local processes instead (--cluster local)."
    return "docker", ""


# Each place brings libraries that the others have no use for, and importing them takes as long as an election.


async def _containers(opening: Deployment) -> Cluster:
    from raftstorm.harness.cluster.docker.cluster import DockerCluster

    experiment = opening.plan.experiment
    with opening.phase("node image"):
        image = await _image_in_time(experiment, opening.shown, opening.progress)
    left_out = skipped_faults(experiment)
    if left_out:
        opening.shown.say(f"without {' and '.join(left_out)} faults: {fuse.MISSING}")
    return DockerCluster(
        opening.name,
        opening.plan.node_names,
        image=image,
        keep=experiment.keep,
        frail_disks=experiment.faulty_disks,
        clock_rates=opening.plan.clock_rates,
    )


async def _hosts(opening: Deployment) -> Cluster:
    from raftstorm.harness.cluster.hosts.cluster import HostsCluster

    experiment = opening.plan.experiment
    hosts = opening.plan.inventory
    assert hosts is not None, "an experiment on hosts has an inventory"
    return HostsCluster(
        opening.name,
        hosts,
        needs={plugins.load("fault", kind).needs for kind in experiment.nemesis},
        demands=_demands(experiment) | (tcpdump.PREREQUISITES if experiment.tcpdump else {}),
        say=opening.shown.say,
        keep=experiment.keep,
        clock_rates=opening.plan.clock_rates,
    )


async def _processes(opening: Deployment) -> Cluster:
    from raftstorm.harness.cluster.local import folders
    from raftstorm.harness.cluster.local.cluster import LocalCluster

    _say_removed(await asyncio.to_thread(lambda: folders.remove_all(folders.crashed())), opening.shown)
    experiment = opening.plan.experiment
    return LocalCluster(
        opening.name,
        opening.plan.node_names,
        demands=_demands(experiment),
        keep=experiment.keep,
        frail_disks=experiment.faulty_disks,
        clock_rates=opening.plan.clock_rates,
    )


def _demands(experiment: Experiment) -> dict[str, str]:
    system = plugins.load("system", experiment.system)
    demands = system.demands() if isinstance(system, Demanding) else {}
    return dict(server_binary.remaining_prerequisites(system, demands, own_server=experiment.server is not None))


_MAKERS: Final[Mapping[str, Callable[[Deployment], Awaitable[Cluster]]]] = {
    "docker": _containers,
    "local": _processes,
    "ssh": _hosts,
}
"""By the name of the place. What a maker gives back is not up yet."""


async def _image_in_time(experiment: Experiment, shown: Display, progress: Progress) -> str:
    """A cancelled build ends at its next word: the thread that it runs in would keep the process until it is done."""
    cancelled = Event()

    def note(detail: str) -> None:
        if cancelled.is_set():
            raise CannotRun("The node image was not built: interrupted.")
        progress.note(detail)

    try:
        return await asyncio.to_thread(_image, experiment, shown, note)
    except asyncio.CancelledError:
        cancelled.set()
        raise


def _image(experiment: Experiment, shown: Display, note: Callable[[str], None]) -> str:
    from raftstorm.harness.cluster.cleanup import clean_crashed
    from raftstorm.harness.cluster.docker.engine import connect
    from raftstorm.harness.cluster.docker.image import ensure, require

    with closing(connect()) as client:
        _check_limits(experiment.nemesis, client)
        removed = clean_crashed(client)
        _say_removed(removed.containers or removed.networks or removed.volumes, shown)
        if experiment.image is not None:
            return require(experiment.image, client)
        system = plugins.load("system", experiment.system)
        return ensure(
            note, client, packages=server_binary.required_packages(system, own_server=experiment.server is not None)
        )


def _check_limits(faults: Sequence[str], client: DockerClient) -> None:
    """Raises BadInput for kinds that take limits, where the engine has none."""
    from raftstorm.harness.cluster.docker.engine import told
    from raftstorm.harness.cluster.docker.limits import why_none

    limiting = [kind for kind in faults if plugins.load("fault", kind).needs == "limits"]
    if not limiting:
        return
    with told("tell about itself"):
        why = why_none(client.info())
    if why:
        others = ",".join(kind for kind in faults if kind not in limiting) or "usual"
        raise BadInput(f"There are no {' and '.join(limiting)} faults here, since {why}: give --nemesis {others}.")


def _say_removed(names: Sequence[str], shown: Display) -> None:
    if names:
        shown.say(f"removed what a run that was killed had left: {', '.join(names)}")


def _say_kept(cluster: Cluster, shown: Display) -> None:
    shown.say("the cluster stays up (`raftstorm clean` removes it); a shell on each node:")
    for node in cluster.nodes:
        shown.say(f"  {node.name}: {cluster.shell_command(node)}    client port {node.host}:{node.port}")
