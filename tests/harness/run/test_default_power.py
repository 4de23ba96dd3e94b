"""The default run cuts the power where it can, says so where it cannot, and its reproducers repeat what it did."""

import json
import tomllib
from pathlib import Path

import pytest

from raftstorm.harness.run.finished_run import finished_run
from raftstorm.harness.shrink.replay.baselines import baseline_of
from raftstorm.results.analysis.same_failure import observations_in
from raftstorm.results.bugs.baseline import missing_evidence
from raftstorm.results.nightly.reader import ENTRY_LINES, read_entries
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict
from tests.command import command_output
from tests.harness.run.real import page_cache
from tests.harness.run.real.page_cache import use_faulty_disks
from tests.harness.scenarios import varied_textbook, virtual_textbook
from tests.harness.systems.custom.fake_file import verdict_of

pytestmark = pytest.mark.virtual_time

SYSTEM = f"--system={page_cache.__file__}"
RUN = ["run", SYSTEM, "--cluster=local", "--nodes=1", "--name=it", "--time-limit=10", "--rate=100", "--json"]
FOLDER = RunFolder(Path("results/runs/it"))
NEVER_SYNCS = "--param=quirk=never-syncs"
ONLY_KILLS = ("held", "only process kills were tested, not a power loss")


def durability(verdict):
    [record] = [each for each in verdict["promises"] if each["name"] == "durability"]
    return record["outcome"], record.get("reason", "")


def final_restart(folder):
    return next(event.value for event in folder.history().nemesis if event.f == "final-restart")


def test_a_server_that_syncs_holds_durability_without_qualification(monkeypatch):
    use_faulty_disks(monkeypatch)
    code, verdict, _ = verdict_of(*RUN)
    assert (code, durability(verdict)) == (0, ("held", ""))
    assert final_restart(FOLDER) == {"targets": ["n1"], "power_loss": True, "loses_all": True}


@pytest.mark.parametrize(
    "options", [[], ["--nemesis=pause", "--final-restart"], ["--nemesis=kill", "--final-power-loss"]]
)
def test_a_server_that_never_syncs_is_invalid(monkeypatch, options):
    use_faulty_disks(monkeypatch)
    code, _, _ = verdict_of(*RUN, NEVER_SYNCS, *options)
    assert code == 1


@pytest.mark.parametrize(
    "options", [["--nemesis=kill"], ["--nemesis=pause", "--final-restart", "--no-final-power-loss"]]
)
def test_kills_alone_qualify_durability(monkeypatch, options):
    use_faulty_disks(monkeypatch)
    code, verdict, err = verdict_of(*RUN, NEVER_SYNCS, *options)
    assert (code, durability(verdict)) == (0, ONLY_KILLS)
    assert f"durability ({ONLY_KILLS[1]})" in " ".join(err.split())


def test_a_machine_without_faulty_disks_says_why_it_only_kills(monkeypatch):
    use_faulty_disks(monkeypatch, unavailable="there is no /dev/fuse")
    code, verdict, err = verdict_of(*RUN)
    assert (code, durability(verdict)) == (0, ONLY_KILLS)
    assert "The run had no power faults, because there is no /dev/fuse." in " ".join(err.split())


@pytest.mark.parametrize(
    ("quirk", "reason"),
    [
        ("none", "Could not mount"),
        ("does-not-start", "cannot lock the data directory"),
        ("writes-fail", "No write succeeded"),
        ("first-write-crashes", "crashed before its first write"),
        ("late-xattr-crashes", "n1 used setxattr"),
        ("late-xattr-fails", "n1 used setxattr"),
    ],
)
def test_a_server_that_cannot_use_the_faulty_disk_gets_its_run_without_it(monkeypatch, quirk, reason):
    use_faulty_disks(monkeypatch, can_mount=quirk != "none")
    code, verdict, err = verdict_of(*RUN, f"--param=quirk={quirk}")
    assert (code, durability(verdict)) == (0, ONLY_KILLS), err
    [(because, kinds)] = FOLDER.run()["omitted_faults"].items()
    assert (reason in because, kinds, FOLDER.run()["options"]["nemesis"]) == (True, ["power"], ["kill", "pause"])
    assert "power" in json.loads((FOLDER.path / "on-faulty-disk/run.json").read_text())["options"]["nemesis"]


def test_faults_that_were_named_are_required_even_if_they_are_the_default_ones(monkeypatch):
    use_faulty_disks(monkeypatch)
    code, _, err = command_output(*RUN, "--param=quirk=does-not-start", "--nemesis=kill,pause,power")
    assert (code, "starting again" in err) == (3, False)


def test_a_night_also_does_without_disks_that_its_cell_has_not_asked_for(monkeypatch):
    use_faulty_disks(monkeypatch, can_mount=False)
    cell = f'name = "it"\nsystem = "{page_cache.__file__}"\ncluster = "local"\nnodes = 1\nruns = 1\n'
    Path("night.toml").write_text(f"[[cell]]\n{cell}time-limit = 10\nrate = 20\n")
    command_output("nightly", "night.toml")
    [entry] = read_entries(Path("results/nights/latest/journal.jsonl"), ENTRY_LINES)
    assert (entry.outcome, "--nemesis" in entry.command) == ("valid", False)


def test_a_single_crash_at_the_first_write_is_not_blamed_on_the_disk(monkeypatch):
    def write(client, key, value, write=page_cache.Store.write):
        if client.machine().starts == 1:
            client.machine().exit(139, "Segmentation fault")
            raise ConnectionError
        write(client, key, value)

    use_faulty_disks(monkeypatch)
    Path("once.py").write_text("from tests.harness.run.real.page_cache import SYSTEM\n")
    monkeypatch.setattr(page_cache.Store, "write", write)
    code, verdict, _ = verdict_of(*RUN, "--system=once.py")
    assert (code, verdict["anomalies"][0]["promise"]) == (1, "no-crashes")


def test_a_kill_is_no_evidence_against_a_failure_that_a_power_loss_has_shown(monkeypatch):
    options = NEVER_SYNCS, "--nemesis=pause", "--final-restart"
    use_faulty_disks(monkeypatch)
    failed = verdict_of(*RUN, *options)[1]
    needs = baseline_of(next(iter(observations_in(decode_verdict(failed)))), FOLDER)
    for name, more, missing in (
        ("killed", "--no-final-power-loss", "the final restart did not cut the power"),
        ("fixed", "--param=quirk=none", ""),
    ):
        verdict = verdict_of(*RUN, *options, more, f"--name={name}")[1]
        assert (
            missing_evidence(needs, finished_run(decode_verdict(verdict), RunFolder(Path("results/runs", name))))
            == missing
        )


def test_a_refused_call_does_not_hide_a_crash_that_has_another_reason(monkeypatch):
    use_faulty_disks(monkeypatch)
    code, verdict, _ = verdict_of(*RUN, "--param=quirk=late-xattr-and-a-bug")
    assert (code, "index out of range" in verdict["anomalies"][0]["text"]) == (1, True)


@pytest.mark.parametrize(
    "options", [["--param=quirk=does-not-start", "--nemesis=power"], ["--param=quirk=never-starts"]]
)
def test_a_failed_start_is_reported_if_the_disk_was_asked_for_or_is_not_the_reason(monkeypatch, options):
    use_faulty_disks(monkeypatch)
    code, _, err = command_output(*RUN, *options)
    assert (code, "cannot lock the data directory" in err) == (3, True)


def test_data_outside_the_faulty_disk_only_qualifies_the_default_run(monkeypatch):
    use_faulty_disks(monkeypatch)
    code, verdict, _ = verdict_of(*RUN, "--param=quirk=data-elsewhere")
    assert (code, durability(verdict)[0]) == (0, "held")
    assert durability(verdict)[1].startswith("only process kills were tested on n1")
    assert verdict_of(*RUN, "--name=asked", "--param=quirk=data-elsewhere", "--nemesis=power")[0] == 2


@pytest.mark.parametrize("is_power_loss", [False, True])
@pytest.mark.parametrize("nemesis", ["none", "pause"])
def test_a_replay_repeats_the_kind_of_the_final_restart(monkeypatch, nemesis, is_power_loss):
    use_faulty_disks(monkeypatch, unavailable=None if is_power_loss else "there is no /dev/fuse")
    verdict_of(*RUN, NEVER_SYNCS, f"--nemesis={nemesis}", "--final-restart")
    monkeypatch.setattr(page_cache.LocalBackend, "unavailable", dict)
    monkeypatch.setattr(page_cache.faulty_disk, "unavailable_reason", lambda: None)
    command_output("replay", "it", SYSTEM, "--name=again", "--runs=1")
    assert final_restart(RunFolder(Path("results/runs/again"))) == final_restart(FOLDER)
    assert final_restart(FOLDER)["power_loss"] is is_power_loss


def test_a_reproducer_keeps_the_power_loss_that_its_failure_needs(monkeypatch):
    use_faulty_disks(monkeypatch)
    verdict_of(*RUN, NEVER_SYNCS, "--nemesis=pause", "--final-restart", "--rate=10", "--time-limit=3")
    code, _, err = command_output("shrink", "it", SYSTEM, "--name=small")
    reproducer = Path("results/runs/small/reproducer.toml")
    options = tomllib.loads(reproducer.read_text())
    assert (code, options["final-restart"], options["final-power-loss"], options["nemesis"]) == (
        0,
        True,
        True,
        "none",
    ), err
    assert command_output("run", str(reproducer))[0] == 1

    # Earlier releases did not have the option, and their final restart was then a kill.
    earlier = reproducer.read_text().replace("final-power-loss = true\n", "")
    reproducer.write_text(earlier.replace("\nformat = 1\n", "\n"))
    command_output("run", str(reproducer), "--runs=1", "--name=again")
    assert final_restart(RunFolder(Path("results/runs/again")))["power_loss"] is False


def test_the_reproducer_of_a_scenario_keeps_the_final_restart(monkeypatch):
    virtual_textbook.use_textbook_backend(monkeypatch)
    system = f"--system={varied_textbook.__file__}"
    options = ["--cluster=local", "--nodes=3", "--seed=1", "--jobs=1", "--name=it", "--param=mistake=never-sync"]
    assert command_output("run", system, *options, "--scenario=short-log-campaigns")[0] == 1
    command_output("shrink", "it", system, "--name=small")
    reproducer = tomllib.loads(Path("results/runs/small/reproducer.toml").read_text())
    assert (reproducer["reproduces"]["needs_restart"], reproducer["final-restart"]) == (True, True)
    assert reproducer["reproduces"]["rate"]["failed"] > 0
