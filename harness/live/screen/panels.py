"""Renders the screen's panels from a `status` object. No information is conveyed by colour alone."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from math import log10
from typing import Any, Final

from rich.text import Text

from raftstorm.checkers.faults.effects import Effect
from raftstorm.harness.steering.event_text import leadership_text
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.sanitize import printable

Status = Mapping[str, Any]

CUT: Final = "✗"
DEGRADED: Final = "~"
HEALTHY: Final = "·"
LEVELS: Final = " ▁▂▃▄▅▆▇█"
MINUTE_S: Final = 60
FAST_MS: Final = 1.0
"""The latency of the lowest bar. Each level adds half an order of magnitude, up to 3 s."""
IN_SYNC_S: Final = 0.1
"""Smaller clock offsets are shown as in sync."""
LARGE_OFFSET_S: Final = 1.0
"""Larger clock offsets are highlighted."""
MAX_FAULTS: Final = 4


def nodes(status: Status, width: int) -> Text:
    """Renders one line per node, with the state of its outgoing links."""
    known = status["nodes"]
    names = [node["name"] for node in known]
    widest = min(max(map(len, [*names, "node"])), 16)
    links = _links(status["faults"])
    space = (width - widest - 50) // max(1, len(names))
    column = min(max(map(len, names), default=0), 8, space - 1) + 1
    text = Text(no_wrap=True, overflow="crop")
    # A system reports 0 for what it does not have. Its groups take the place of those two columns.
    numbers = [name for name in ("term", "commit") if any(node.get(name) for node in known)]
    middle = {node["name"]: _numbers(node, numbers) for node in known}
    title = _numbers({name: name for name in numbers}, numbers)
    if groups := status.get("groups"):
        title, middle = f"{'group':<13}", {name: f"{_groups(name, groups)[:13]:<13}" for name in names}
    heading = f"{'node':{widest}}   {'role':<13}{title}{'clock':>9}  {'faults':<8}"
    text.append(heading, "dim")
    if column > 1:
        text.append("to" + "".join(f"{name[1 - column :]:>{column}}" for name in names), "dim")
    for node in known:
        text.append("\n")
        text.append_text(_node(node, middle[node["name"]], status["faults"], widest))
        if column > 1:
            text.append("  ")
            for other in names:
                mark = " " if other == node["name"] else links.get(f"{node['name']}->{other}", HEALTHY)
                text.append(f"{mark:>{column}}", {CUT: "bold red", DEGRADED: "bold yellow"}.get(mark, "dim"))
    return text


def _node(node: Mapping[str, Any], middle: str, faults: Sequence[Mapping[str, Any]], widest: int) -> Text:
    name, role = node["name"], node.get("role")
    leads = role == "leader"
    text = Text(f"{printable(name)[:widest]:{widest}} ", "bold" if leads else "")
    if role is None:
        text.append(f"{CUT} {'no response':<35}", "bold red")
    else:
        text.append(f"{'★' if leads else ' '} {printable(role)[:13]:<13}", "green" if leads else "")
        text.append(middle)
        offset_s = node.get("offset_s")
        text.append(f"{clock(offset_s):>9}", "bold yellow" if abs(offset_s or 0.0) >= LARGE_OFFSET_S else "dim")
    hits = " ".join(fault["fault"] for fault in faults if name in fault.get("targets", ()) and not fault.get("links"))
    text.append(f"  {printable(hits)[:7]:<8}", "yellow")
    return text


def _numbers(node: Mapping[str, Any], reported: Sequence[str]) -> str:
    term, commit = (node.get(name, "") if name in reported else "" for name in ("term", "commit"))
    return f"{'' if term is None else term:>5}{'' if commit is None else commit:>8}"


def _groups(node: str, groups: Mapping[str, Any]) -> str:
    own = [name for name, group in groups.items() if node in group["members"]]
    if len(own) < 2:
        return printable("".join(own))
    return f"leads {sum(node in groups[name]['leaders'] for name in own)} of {len(own)}"


def clock(offset_s: float | None) -> str:
    """Formats a clock offset, if it is known."""
    if offset_s is None:
        return ""
    return (
        "in sync"
        if abs(offset_s) < IN_SYNC_S
        else f"{offset_s:+.1f} s"
        if abs(offset_s) < 1000
        else f"{offset_s:+.0f} s"
    )


def _links(faults: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    """Maps each affected link to its symbol."""
    marks: dict[str, str] = {}
    for fault in faults:
        mark = CUT if Effect.CUTS_LINKS in fault.get("effects", ()) else DEGRADED
        for link in fault.get("links", ()):
            marks[link] = CUT if CUT in (mark, marks.get(link)) else mark
    return marks


def faults(status: Status, width: int) -> Text:
    """Renders the active faults and their remaining time, newest last."""
    text = Text(no_wrap=True, overflow="ellipsis")
    active = status["faults"]
    if not active:
        return Text("none", "dim")
    shown = active if len(active) <= MAX_FAULTS else active[1 - MAX_FAULTS :]
    if len(shown) < len(active):
        text.append(f"{len(active) - len(shown)} older faults not shown\n", "dim")
    for number, fault in enumerate(shown):
        until_s = fault.get("until_s")
        left = "until undone" if until_s is None else f"{max(0.0, until_s - status['at_s']):.0f} s left"
        what = f"{printable(fault['fault']):<4}{printable(fault['text'])}"
        space = max(10, width - len(left) - 2)
        text.append("\n" if number else "")
        text.append(f"{what if len(what) <= space else what[: space - 1] + '…':<{space}}", "yellow")
        text.append(f"  {left}")
    return text


def clients(status: Status) -> Text:
    """Renders sparklines of the last minute, one character per second."""
    seconds = status["seconds"][-MINUTE_S:]
    newest: Mapping[str, Any] = seconds[-1] if seconds else {}
    peak = max([1, *(second["ok"] + second["failed"] for second in seconds)])
    text = Text(no_wrap=True, overflow="crop")
    rows = (
        ("ok", [_share(second["ok"], peak) for second in seconds], f"{newest.get('ok', 0)}/s", "green"),
        ("not ok", [_share(second["failed"], peak) for second in seconds], f"{newest.get('failed', 0)}/s", "red"),
        ("p50", [_latency(second.get("p50_ms")) for second in seconds], _milliseconds(newest.get("p50_ms")), "cyan"),
        ("p99", [_latency(second.get("p99_ms")) for second in seconds], _milliseconds(newest.get("p99_ms")), "cyan"),
    )
    for number, (name, levels, now, colour) in enumerate(rows):
        text.append("\n" if number else "")
        text.append(f"{name:<7}", "dim")
        text.append(f"{''.join(LEVELS[level] for level in levels):>{MINUTE_S}}", colour)
        text.append(f" {now:>8}", "bold")
    return text


def _share(count: int, peak: int) -> int:
    """Scales a count for a sparkline, rounding up so that any nonzero count is visible."""
    return min(8, -(-8 * count // peak))


def _latency(latency_ms: float | None) -> int:
    return 0 if latency_ms is None else min(8, 1 + max(0, round(2 * log10(max(latency_ms, FAST_MS) / FAST_MS))))


def _milliseconds(latency_ms: float | None) -> str:
    return "none" if latency_ms is None else f"{latency_ms:.0f} ms"


def headline(phase: str, status: Status | None, seconds: float, exact: bool = False) -> Iterator[str]:
    """Yields the parts of the title bar. `seconds` is the phase's age, and `exact` adds milliseconds."""
    phase = phase_label(phase)
    if status is None:
        yield f"{phase}, {seconds:.0f} s"
        return
    minutes, rest = divmod(int(status["at_s"]), 60)
    yield f"{phase} {status['at_s']:.3f} s" if exact else f"{phase} {minutes}:{rest:02}"
    yield leadership_text(status)
    load = status.get("load")
    yield "clients paused" if load == 0 else "clients at full speed" if load is None else f"load {load:g}/s"
