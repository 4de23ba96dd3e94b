"""The cost of an operation does not depend on the length of its run, and the run's limits grow with it."""

import asyncio
import cProfile
import sys
import time
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from benchmarks.generated_run import generate
from benchmarks.long_run import observe
from raftstorm.checkers import history
from raftstorm.checkers.checker import CHECK_TIME_LIMIT_S
from raftstorm.checkers.cluster.period_index import PeriodIndex
from raftstorm.checkers.history import HistoryError, decode, decode_stored
from raftstorm.checkers.liveness.availability import Availability
from raftstorm.harness import serve
from raftstorm.harness.checking.stored_run import check_run
from raftstorm.harness.checking.time_budgets import budgets
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.run import capacity
from raftstorm.harness.run.execute import execute_run
from raftstorm.harness.run.naming import create_run
from raftstorm.harness.run.planning import prepare_plan, read_plan
from raftstorm.harness.run.progress import PlainDisplay, Progress
from raftstorm.harness.run.real.exit_watcher import _Faults
from raftstorm.harness.run.real.recording import LONG_RUN_S
from raftstorm.harness.world.load_meter import LoadMeter
from raftstorm.harness.world.real import RealWorld
from raftstorm.results.storage.file_bytes import FileBytes
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.views.report import excerpt

pytestmark = pytest.mark.heavy


def forget_cached_results():
    """An earlier test may have cached all that the short run needs, which would make the long one look costly."""
    modules = [module for name, module in sys.modules.items() if name.startswith("raftstorm.")]
    for value in (value for module in modules for value in vars(module).values()):
        if hasattr(type(value), "cache_info") and value.cache_info().maxsize:
            value.cache_clear()


def count_calls(work, folder) -> Counter:
    forget_cached_results()
    with cProfile.Profile(builtins=False, subcalls=False) as profile:
        work(folder)
    calls = Counter()
    for entry in profile.getstats():
        if "raftstorm" in entry.code.co_filename:
            calls[entry.code.co_qualname] += entry.callcount
    return calls


@pytest.mark.parametrize("work", [lambda folder: asyncio.run(observe(folder)), check_run], ids=["running", "checking"])
def test_no_function_is_called_more_often_for_each_operation_of_a_longer_run(tmp_path, monkeypatch, work):
    monkeypatch.setattr(history, "LONG", 10**6)  # so that both take the same path
    short, long = (count_calls(work, generate(tmp_path / f"{seconds}", seconds, rate=20)) for seconds in (32, 96))
    # Linear work triples, and quadratic work grows ninefold.
    assert {name: (short[name], calls) for name, calls in long.items() if calls > 5.5 * short[name] + 300} == {}


def test_a_check_in_columns_agrees_with_one_of_every_operation(tmp_path, monkeypatch):
    folder = generate(tmp_path, 16, rate=40, stale_after_s=8)
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)  # the verdict records how long each checker took
    found = []
    for long, streamed_bytes in [(10**6, 10**9), (2, 1)]:
        monkeypatch.setattr(history, "LONG", long)
        monkeypatch.setattr(history, "STREAMED_BYTES", streamed_bytes)
        found.append((check_run(folder), folder.report_path.read_text()))
    assert found[0] == found[1]
    assert found[0][0]["verdict"] == "invalid"


def test_the_final_heal_does_not_review_the_exits_of_healed_faults(tmp_path):
    faults, nemesis = _Faults(), generate(tmp_path, 8, rate=20).history().nemesis
    *_, at_request, at_result = map(faults.add, nemesis)
    assert at_request == at_result == nemesis[-2].time


def test_a_check_reads_each_file_once(tmp_path):
    calls = count_calls(check_run, generate(tmp_path, 8, rate=20))
    assert {calls[name] for name in ("RunFolder.history", "RunFolder.trace_streams", "track_silences")} == {1}


def test_the_period_index_agrees_with_a_scan():
    rng = Random(1)
    for _ in range(500):
        (begin, end), *periods = (sorted(rng.choices(range(20), k=2)) for _ in range(rng.randint(1, 9)))
        expected = [each for each in periods if each[0] <= end and each[1] >= begin]
        assert [*PeriodIndex(periods, tuple).overlapping(begin, end)] == expected


def test_a_history_that_stays_in_its_file_agrees_with_decode(tmp_path, monkeypatch):
    monkeypatch.setattr("raftstorm.checkers.history.STREAMED_BYTES", 1)
    monkeypatch.setattr("raftstorm.checkers.operations.lazy_events.CHUNK_BYTES", 1000)
    path = generate(tmp_path, 8, rate=20).history_path
    data = path.read_bytes()
    for variant in (data, data[:-1], data[:-9], b"\n" + data, b"\xef\xbb\xbf" + data, b"", b"\n", data[:9]):
        path.write_bytes(variant)
        assert [*decode_stored(FileBytes(path)).stream()] == decode(variant).events
        assert decode_stored(FileBytes(path)) == decode(variant)
    path.write_bytes(data + data)
    with pytest.raises(HistoryError, match="index 0 should be"):
        decode_stored(FileBytes(path))

    path.write_bytes(data)
    history = decode_stored(FileBytes(path))
    path.unlink()
    keys = [event.key for event in history.events]
    assert len({*map(id, keys)}) == len({*keys})


@pytest.mark.parametrize(
    ("limit_s", "operations", "expected_s"),
    [(CHECK_TIME_LIMIT_S, 10, 300), (CHECK_TIME_LIMIT_S, 10**6, 3000), (200, 10**6, 200)],
)
def test_only_the_default_limit_of_checkers_grows(limit_s, operations, expected_s):
    with budgets(limit_s, operations, jobs=1) as budget:
        assert budget().seconds_left() == pytest.approx(expected_s, abs=30)


@pytest.mark.parametrize(("keys", "goes_on"), [(100, False), (3000, True)])
def test_final_reads_of_many_keys_may_take_longer(keys, goes_on):
    plan, _ = prepare_plan({"cluster": "local", "workload": "set"})
    mix = WorkloadMix(plan.workloads, plan.experiment, plan.experiment.workload_options(traits(plan.system)))
    reads = mix.final(30, [f"{plan.workloads[0].prefix}{number}" for number in range(keys)])
    first, later = (gen.Context(at_s * 10**9, 1, 1, (0,), 1, gen.Rng(0, 0)) for at_s in (0, 100))
    assert (reads.next(first)[1].next(later) is not None) == goes_on


def test_a_run_that_will_not_fit_is_announced(tmp_path):
    options = {"cluster": "local", "results": str(tmp_path / "not" / "yet")}
    assert "GB" not in prepare_plan(options)[1]
    _, notice = prepare_plan(options | {"rate": 9e6, "time-limit": 86_400})
    assert "GB of memory for its check" in notice
    assert f"GB of disk space in {options['results']}" in notice


def test_a_check_without_enough_memory_names_the_command(tmp_path, monkeypatch):
    def exhaust(*_):
        raise MemoryError

    folder, command, printed = generate(tmp_path, 8), f"`raftstorm check {tmp_path}`", []
    monkeypatch.setattr(Availability, "check", exhaust)
    verdict = check_run(folder)
    assert verdict["verdict"] == "unknown"
    assert command in verdict["remark"]
    monkeypatch.setattr(RunFolder, "trace_streams", exhaust)
    monkeypatch.setattr(capacity, "available_memory", lambda: 10**6)
    with pytest.raises(CannotRun, match=command), capacity.memory_advice(tmp_path, printed.append):
        check_run(folder)
    assert command in printed[0]


@pytest.mark.parametrize(("cpu_clock", "is_own"), [(time.monotonic, True), (lambda: 0.0, False)])
def test_a_delay_is_the_harnesss_own_if_it_was_computing(monkeypatch, cpu_clock, is_own):
    async def block() -> None:
        task = asyncio.create_task(meter.run(RealWorld(0)))
        await asyncio.sleep(0)
        time.sleep(0.1)  # noqa: ASYNC251
        while not delay.total_s:  # noqa: ASYNC110
            await asyncio.sleep(0)
        task.cancel()

    meter = LoadMeter(time.monotonic_ns)
    delay = meter.delay
    monkeypatch.setattr(time, "process_time", cpu_clock)
    asyncio.run(block())
    assert delay.is_self_inflicted == is_own


@pytest.mark.processes
def test_a_long_run_announces_its_first_anomaly_during_the_main_phase(tmp_path):
    class StopAtAnomaly(PlainDisplay):
        def echo(self, text: str) -> None:
            if text.startswith("anomaly at"):
                phases.append(progress.phase)
                progress.is_out_of_time = True

    options = {"cluster": "local", "nodes": 3, "nemesis": "none", "final-restart": False, "workload": "register"}
    stale = {"read-mode": "stale", "check-reads-as": "linearizable"}
    plan, _ = prepare_plan(options | stale | {"time-limit": LONG_RUN_S, "results": str(tmp_path)})
    progress, phases = Progress(), []
    record = execute_run(*create_run(plan), StopAtAnomaly(progress, None))
    assert (phases, record.verdict) == (["main"], "invalid")


def test_a_long_report_has_an_overview_of_all_and_the_operations_around_its_anomaly(tmp_path, monkeypatch, page):
    folder, totals = generate(tmp_path, 32, stale_after_s=10), []
    whole_run = """() => {
        const all = Explorer.history.measured(Explorer.axis, 1e7), kinds = [0, 1, 2, 5, 6];
        return [0, 1, 2, 3].map((k) => [all.ok(k), all.quantile(k, 0.5), ...kinds.map((kind) => all.count(k, kind))]);
    }"""
    monkeypatch.setattr(excerpt, "BLOCK", 100)
    for limit, is_excerpt in ((10_000, False), (2_000, True)):
        monkeypatch.setattr(excerpt, "MAX_OPERATIONS", limit)
        verdict = check_run(folder)
        page.goto(folder.report_path.as_uri())
        assert page.locator("#excerpt").is_visible() == is_excerpt
        totals.append(page.evaluate(whole_run))
    assert totals[0] == totals[1]
    assert "cut off from the majority" in verdict["cause"]["text"]
    assert page.evaluate("Explorer.history.count") <= 2_000
    cited = [*verdict["anomalies"][0]["operations"], folder.history().operations[-1].invoked]
    assert -1 not in page.evaluate("(indexes) => indexes.map(Explorer.history.byIndex)", cited)


def test_the_page_of_a_live_run_keeps_the_last_hour(page):
    shared = Path(excerpt.__file__).parent / "shared"
    for script in ("basics.js", "axis.js", "timeline.js", "tracks.js"):
        page.add_script_tag(path=shared / script)
    page.add_script_tag(path=Path(serve.__file__).parent / "static" / "live_timeline.js")
    faults_drawn = """() => {
        const spans = Tracks.spans, counts = [], live = LiveTimeline(document.body);
        Tracks.spans = (name, items) => { counts.push(items.length); return spans(name, items); };
        for (let at_s = 0; at_s < 7000; at_s += 1000) {
            const faults = [{ fault: at_s, kind: "kill", text: "n1 killed", since_s: at_s }];
            live.update({ at_s, faults, seconds: [{ at_s, ok: 1 }], nodes: [{ name: "n1", role: "leader" }] });
        }
        return counts;
    }"""
    assert page.evaluate(faults_drawn) == [1, 2, 3, 4, 4, 4, 4]


def test_a_schedule_that_would_take_minutes_to_draw_is_refused():
    assert read_plan({"cluster": "sim", "time-limit": "168h"}).kinds
    with pytest.raises(BadInput, match="5,760,000 random faults"):
        read_plan({"cluster": "sim", "time-limit": "2000h"})
