"""Which of the episodes in episodes.py and connections.py a system gets."""

from types import SimpleNamespace

import pytest

from raftstorm.harness.episodes.context import Background
from raftstorm.harness.episodes.table import CRASH_UNDER_LOAD, LAST_STAGE, applicable_rows
from raftstorm.harness.nemesis.commands import Inject, Load
from raftstorm.harness.search.real.connections import CONNECTIONS, SILENT_CONNECTIONS, connection_rows
from tests.harness.search.real.contexts import Overridden, application, cluster


@pytest.mark.parametrize(
    ("followers", "has_containers", "stages"),
    [
        (0, True, {"drop": CONNECTIONS, "hold": CONNECTIONS, "reset": CONNECTIONS, "silently": SILENT_CONNECTIONS}),
        (0, False, {"drop": CONNECTIONS, "hold": CONNECTIONS}),
        (1, True, dict.fromkeys(("drop", "hold", "reset", "silently"), LAST_STAGE)),
    ],
)
def test_resets_need_containers_and_the_connections_of_replicas_can_wait(followers, has_containers, stages):
    plan = SimpleNamespace(backend=SimpleNamespace(provides_servers=has_containers))
    rows = connection_rows(application(followers, plan=plan))
    assert {row.name.split()[0]: row.stage for row in rows if row.family == "calls from api to db"} == stages


def crashes_under_load(context):
    return [row.episode(context) for row in applicable_rows(context) if row.family == CRASH_UNDER_LOAD]


@pytest.mark.parametrize(("full_rate", "before", "after"), [(300, [Load(300)], [Load(30)]), (0, [], [])])
def test_all_replicas_crash_at_the_full_rate_unless_the_user_has_chosen_one(full_rate, before, after):
    (episode,) = crashes_under_load(cluster().with_background(Background(30, full_rate=full_rate)))
    steps = [step for step in episode.steps if isinstance(step, Inject | Load)]
    assert steps == [*before, *[Inject("kill", "all")] * 3, *after]


def test_replicas_that_do_not_promise_durability_never_crash_together():
    assert not crashes_under_load(cluster(volatile_nodes={"n1", "n2", "n3"}))


def injections(context):
    return {row.name: row.family for row in applicable_rows(context) if row.name.startswith("inject")}


@pytest.mark.parametrize(
    ("followers", "own_kinds", "families"),
    [
        (2, [], {"inject kill": "node fault"}),
        (
            2,
            ["kill"],
            {"inject kill": "the system's own fault", "inject kill during a failover": "the system's own fault"},
        ),
        (0, ["kill"], {"inject kill": "the system's own fault"}),
    ],
)
def test_a_system_with_a_leader_also_gets_its_own_faults_during_a_failover(followers, own_kinds, families):
    assert injections(cluster(followers, own_kinds=own_kinds)) == families


def test_a_kind_that_every_run_has_gets_no_row():
    staged = Overridden(cluster().space.kinds["kill"], stage=1)
    assert injections(cluster(kinds={"kill": staged})) == {}


@pytest.mark.parametrize(("role", "family"), [("worker", "fault in another role"), ("db", "fault in db")])
def test_the_roles_without_replicas_share_one_family(role, family):
    assert injections(application())[f"inject kill in {role}"] == family
