"""Placing log lines on the run's clock. Times in the tables are seconds since the run began."""

import asyncio
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from raftstorm.harness.run.real.log_collection import collect_log_times
from raftstorm.results.model.fault_intervals import pair
from raftstorm.results.model.logs.clocks import UNBOUNDED_NS, node_clock
from raftstorm.results.model.logs.excerpts import Moment, read_excerpt
from raftstorm.results.model.logs.files import log_files, unchecked_logs
from raftstorm.results.model.logs.lines import find_timestamp, place
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.run_info import decode_run
from tests.results.cause.story import fault

S = 10**9
BASE = 1_700_000_000
"""2023-11-14T22:13:20Z."""
SSH = {"backend": {"name": "ssh", "simulated": False, "shares_clock": False}}


def stamped(seconds, text="x"):
    return f"{datetime.fromtimestamp(BASE + seconds, UTC):%Y-%m-%d %H:%M:%S.%f} {text}"


def clock(nemesis=(), statuses=(), **run):
    return node_clock("n1", decode_run({"wall_base_ns": BASE * S, **run}), pair(nemesis), statuses, 60 * S)


def skew(begin, end, name="f1", **value):
    return fault("clock", begin * 1000, end * 1000, name, **{"targets": ["n1"], **value})


def bounds(readings, *arguments, **run):
    """Returns the time of each line, or its bounds if they differ. None stands for a line without a timestamp."""
    texts = ["  at Main.run" if reading is None else stamped(reading) for reading in readings]
    lines = place(enumerate(texts, 1), clock(*arguments, **run)).lines
    assert all(line.time is None or line.earliest <= line.time <= line.latest for line in lines if line.timestamp)
    found = [[None if abs(time) >= UNBOUNDED_NS else round(time / S, 1) for time in line[3:5]] for line in lines]
    return [low if low == high else (low, high) for low, high in found]


@pytest.mark.parametrize(
    ("line", "milliseconds"),
    [
        ('{"level":"warn","ts":"2023-11-14T22:13:21.500Z","msg":"x"}', 1500),
        ('{"t":{"$date":"2023-11-14T23:13:21.500+01:00"},"s":"I"}', 1500),
        ('{"level":"info","ts":1700000001.5,"msg":"2020-01-01 00:00:00"}', 1500),
        ("2023-11-14 22:13:21,500 INFO: x", 1500),
        ("2023-11-14 22:13:21.500 UTC [93] LOG:  x", 1500),
        ("2023-11-14 22:13:21 0 [Note] WSREP: x", 1000),
        ("2023-11-14  2:13:21 0 [Note] WSREP: x", 1000 - 20 * 3_600_000),
        ("[41] 2023/11/14 22:13:21.500000 [WRN] x", 1500),
        ("[2023/11/15 06:13:21.500 +08:00] [INFO] x", 1500),
        ("1:X 14 Nov 2023 22:13:21.500 # +sdown", 1500),
        ("I1114 22:13:21.500000 7 raft.cc:1] x", 1500),
        ("W231114 22:13:21.500000 7 raft.go:1 x", 1500),
        ("Nov 14 22:13:21 host server[1]: x", 1000),
        ("2023-99-99 99:99:99 x", None),
        (f"DETAIL: {'x' * 80} 2023-11-14 22:13:21", None),
    ],
)
def test_timestamps(line, milliseconds):
    found = find_timestamp(line, 2023)
    assert (found and (found.time - BASE * S) // 10**6) == milliseconds


@pytest.mark.parametrize(
    ("nemesis", "readings", "expected"),
    [
        ([], [-2, 1, 70], [-2, 1, 70]),
        (skew(10, 20, offset_s=-30.0), [5, -15, 25], [5, 15, 25]),
        (skew(10, 20, offset_s=7200.0), [5, 7215, 25], [5, 15, 25]),
        (skew(10, 20, offset_s=-30.0, targets=["n2"]), [5, 15], [5, 15]),
        (skew(10, 30, offset_s=-30.0) + skew(15, 20, "f2", offset_s=100.0), [5, -18, 87, -5], [5, 12, 17, 25]),
        (skew(10, 20, offset_s=-3.0), [9, 8, 9], [9, 11, 12]),
        (skew(10, 20, offset_s=-3.0), [9], [(9, 12)]),
        (skew(10, 20, offset_s=2.0, period_s=0.3), [15], [(13, 15)]),
        (skew(10, 20, offset_s=2.0, period_s=0.3), [15, 13.1], [13, 13.1]),
        (skew(10, 20, step_s=0.01, period_s=0.2), [15.5], [(15.2, 15.5)]),
        (skew(10, 20), [15], [(10, 20)]),
        ([], [None, 1, None, 3, None], [(None, 1), 1, (1, 3), 3, (3, None)]),
        ([], [1, 10**6, 3], [1, (1, 3), 3]),
        ([], [7199, 7205], [-1, 5]),
    ],
    ids=[
        *("correct", "back", "far forward", "another node", "overlapping", "settled by order", "ambiguous"),
        *("strobe", "strobe settled by order", "drift", "undeclared", "no timestamp", "impossible", "time zone"),
    ],
)
def test_bounds(nemesis, readings, expected):
    assert bounds(readings, nemesis) == expected


def test_another_hosts_clock_is_trusted_only_if_it_was_measured():
    polls = [{"node": "n1", "time": time * S, "offset_ns": (4 if time < 10 else 104) * S} for time in range(5, 20)]
    assert bounds([5], **SSH) == [None]
    assert bounds([5, 119], skew(10, 20, offset_s=100.0), polls, **SSH) == [1, 15]


def test_a_clock_that_runs_fast_is_corrected_by_the_polls():
    polls = [{"node": "n1", "time": time * S // 5, "offset_ns": time * S // 25} for time in range(1, 300)]
    assert bounds([12.12, 48.12], [], polls, clock_rates={"n1": 1.2}) == [10.1, 40.1]


def test_a_simulated_node_logs_the_time_of_the_run():
    simulated = clock(skew(1, 20, offset_s=5.0), backend={"name": "sim", "simulated": True, "shares_clock": True})
    assert place([(1, "12.476884 n1 INFO x")], simulated).lines[0].time == 12_476_884_000


def test_a_large_log_keeps_the_lines_that_matter(tmp_path):
    path, texts = tmp_path / "node.log", [stamped(number / 500, f"line {number}") for number in range(1, 30_001)]
    texts[24_000] += "y" * 100_000
    path.write_text("\n".join(texts))
    log, count = read_excerpt(path, clock(), 60_000, [Moment(20 * S, 1), Moment(48 * S, 1)], quoted=[5000])
    assert count == 30_000
    assert sum(len(line.text) for line in log.lines) < 60_000
    assert {1, 5000, 9990, 10_010, 24_001, 30_000} <= {line.number for line in log.lines}
    assert all(texts[line.number - 1].startswith(line.text) for line in log.lines)


def test_logs_are_named_after_their_node_or_service(tmp_path):
    for name in ("n1/node.log", "n1/agent.log", "n1/trace.jsonl", "sentinel/service.log"):
        (tmp_path / "nodes" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "nodes" / name).write_text(name)
    assert [*log_files(tmp_path)] == ["n1/agent", "n1", "sentinel"]
    assert unchecked_logs(tmp_path) == {"n1/agent": "n1/agent.log", "sentinel": "sentinel/service.log"}


def test_a_line_gets_the_time_of_its_arrival_unless_its_own_is_finer_and_plausible():
    def in_seconds(at):
        return f"{datetime.fromtimestamp(BASE + at, UTC):%Y/%m/%d %H:%M:%S} text"

    lines = [  # the arrival, the text and the true time
        (1.0, "no timestamp", 1.0),
        (1.504, stamped(1.5, "finer"), 1.5),
        (2.5, stamped(1.9, "buffered"), 1.9),
        (3.25, in_seconds(3), 3.25),
        (6.0, in_seconds(4), 4.5),
        (7.0, stamped(30, "from the future"), 7.0),
    ]
    output = "\n".join(
        f"{datetime.fromtimestamp(BASE + at, UTC):%Y-%m-%dT%H:%M:%S.%f}Z {text}" for at, text, _ in lines
    )
    cluster = SimpleNamespace(stamped_logs=lambda: asyncio.sleep(0, {"n1": output.encode()}))
    run = {"wall_base_ns": BASE * S, "log_arrivals": asyncio.run(collect_log_times(cluster, BASE * S))}
    model = RunModel(info=decode_run(run), logs={"n1": "\n".join(text for _, text, _ in lines)})
    assert [line.time / S for line in model.log_lines("n1")] == [time for _, _, time in lines]
