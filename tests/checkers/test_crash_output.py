"""Crashes that a server announces in its own words."""

import pytest

from raftstorm.checkers.servers.server_exits import ServerExit, check_exits
from raftstorm.checkers.servers.stack_traces import crash_output


def backtrace(heading, function):
    frames = ["print_trace", "on_signal", "__sigaction", function, *["caller"] * 20]
    return ["serving"] * 9 + [heading] + ["  rax 0x0"] * 30 + [f"#{n}  0x4a in {f}+2f" for n, f in enumerate(frames)]


@pytest.mark.parametrize(
    ("code", "lines", "site"),
    [
        (134, backtrace("Segmentation fault", "allocate"), "Segmentation fault at allocate"),
        (134, backtrace("oh no", "wake"), "backtrace at wake"),
        (134, ["*** SIGABRT received", "  @  0x4a  abort", "  @  0x4b  Log::Add()"], "SIGABRT at Log::Add"),
        (134, backtrace("slow", "wake") + ["serving"] * 50 + ["."], "was terminated by signal 6 (SIGABRT)"),
        (1, ["12:00:01 main F> rolled back"], "rolled back"),
        (1, ["12:00:01 tick 1", "12:00:02 gap after 17"], "exit code 1 after logging gap after #"),
        (1, ["12:00:01 tick 1", "12:00:02 tick 2"], "exit code 1 without an error message"),
        (2, ["panic: boom", *["\tvalue " * 99] * 9], "panic: boom"),
    ],
)
def test_site(code, lines, site):
    tail = [line[:300] for line in lines[-5:]]
    exited = ServerExit(node="n1", code=code, started=0, earliest=1, time=1, log=tail)
    assert check_exits([exited], [], {"n1": "\n".join(lines)}).anomalies[0].details["site"] == site


def test_the_output_begins_with_the_announcement_and_has_the_first_frames():
    assert crash_output(backtrace("Segmentation fault", "allocate")) == [*range(7, 12), *range(40, 52)]
