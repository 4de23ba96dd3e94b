"""Which of the episodes in episodes.py and connections.py a system gets."""

from types import SimpleNamespace

import pytest

from raftstorm.harness.exploring.real_search.connections import CONNECTIONS, SILENT_CONNECTIONS, connection_rows
from raftstorm.harness.exploring.real_search.episodes import LAST_STAGE, applicable_rows
from tests.harness.exploring.real_search.contexts import Overridden, application, cluster


@pytest.mark.parametrize(
    ("followers", "has_containers", "stages"),
    [
        (0, True, {"drop": CONNECTIONS, "hold": CONNECTIONS, "reset": CONNECTIONS, "silently": SILENT_CONNECTIONS}),
        (0, False, {"drop": CONNECTIONS, "hold": CONNECTIONS}),
        (1, True, {"drop": LAST_STAGE, "hold": LAST_STAGE}),
    ],
)
def test_only_an_application_in_containers_has_its_connections_reset(followers, has_containers, stages):
    plan = SimpleNamespace(backend=SimpleNamespace(provides_servers=has_containers))
    rows = connection_rows(application(followers, plan=plan), ())
    assert {row.name.split()[0]: row.stage for row in rows if row.family == "calls from api to db"} == stages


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


@pytest.mark.parametrize(("is_application", "family"), [(True, "fault in another role"), (False, "fault in db")])
def test_the_roles_of_an_application_share_one_family(is_application, family):
    assert injections(application(keeps_data_elsewhere=is_application))["inject kill in db"] == family


@pytest.mark.parametrize("is_application", [False, True])
def test_only_replicas_with_data_can_lag(is_application):
    context = cluster(0, keeps_data_elsewhere=is_application, allows=lambda episode, replicas: True)
    assert any(row.family == "lagging replica" for row in applicable_rows(context)) is not is_application
