"""How a run and its cluster are named."""

from raftstorm.harness.run import naming
from raftstorm.harness.run.planning import prepare_plan


def cluster_name(results, **options):
    plan, _ = prepare_plan({"cluster": "sim", "seed": 1, "results": str(results), **options})
    plan, folder = naming.create_run(plan)
    return plan.request.cluster_name or folder.name


def test_runs_that_begin_in_the_same_second_in_different_directories_get_different_clusters(tmp_path, monkeypatch):
    monkeypatch.setattr(naming, "_name", lambda experiment, number: "20260101T000000-1")
    names = {cluster_name(tmp_path / directory) for directory in "abc"}
    assert len(names) > 1
    assert all(name.startswith("20260101T000000-1-") for name in names)


def test_a_cluster_has_the_name_that_the_user_gave(tmp_path):
    assert cluster_name(tmp_path, name="mine") == "mine"
