"""Measuring impairments with ping trains."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.on_nodes.packets.pings import Train, checksum, echo_request, parse_reply

LATE = 60.0


def train(responses: list[tuple[int, float]], sent: int = 10, **impairment: Any) -> Train:
    """Build a train of pings one second apart. `responses` has (sequence number, round-trip time) pairs."""
    created = Train(Impairment(**impairment))
    for number in range(sent):
        created.send(float(number))
    for number, took_s in sorted(responses, key=lambda one: one[0] + one[1]):
        created.record_reply(number, number + took_s)
    return created


PROMPT = [(number, 0.001) for number in range(10)]


@pytest.mark.parametrize(
    ("responses", "impairment", "shown"),
    [
        (PROMPT, {}, True),
        (PROMPT[:-1], {}, False),
        ([*PROMPT, (4, 0.002)], {}, False),
        ([*PROMPT[:4], (4, 1.5), *PROMPT[5:]], {}, False),
        (PROMPT, {"loss": 0.1}, False),
        ([*PROMPT[:3], *PROMPT[4:]], {"loss": 0.1}, True),
        ([*PROMPT[:3], *PROMPT[4:]], {"corrupt": 0.1}, True),
        (PROMPT, {"duplicate": 0.1}, False),
        ([*PROMPT, (4, 0.002)], {"duplicate": 0.1}, True),
        (PROMPT, {"slow": 0.1, "slow_s": 2.0}, False),
        ([*PROMPT[:4], (4, 1.5), *PROMPT[5:]], {"slow": 0.1, "slow_s": 2.0}, True),
        (PROMPT, {"delay_s": 0.2, "jitter_s": 0.1}, False),
        ([(0, 0.2), (1, 0.251)], {"delay_s": 0.2, "jitter_s": 0.1}, True),
        (PROMPT, {"clogged": True}, False),
        ([], {"clogged": True}, True),
        ([], {"delay_s": 0.1}, False),
        (PROMPT[:5], {"bytes_per_s": 1000.0}, False),
        (PROMPT[:6], {"bytes_per_s": 1000.0}, True),
    ],
)
def test_expected_effects_are_detected(
    responses: list[tuple[int, float]], impairment: dict[str, Any], shown: bool
) -> None:
    assert train(responses, **impairment).shows(LATE) == shown


def test_a_ping_is_lost_once_three_later_ones_are_answered() -> None:
    assert train(PROMPT[:3], sent=4, loss=0.1).lost(3.1) == 0
    assert train([*PROMPT[:3], *PROMPT[4:6]], sent=6, loss=0.1).lost(5.1 - 2) == 0
    assert train([*PROMPT[:3], *PROMPT[4:7]], sent=7, loss=0.1).lost(3.1) == 1
    assert train([*PROMPT[:3], *PROMPT[4:7]], sent=7, loss=0.1, slow=0.1, slow_s=9.0).lost(6.1) == 0, "it may be slow"


def test_report_fields() -> None:
    assert train([(0, 0.002), (2, 0.004), (2, 0.005), (3, 0.003)], sent=4).as_dict(LATE) == {
        "shown": False,
        "sent": 4,
        "answered": 3,
        "lost": 1,
        "twice": 1,
        "overtaken": 0,
        "round_trip_ms": [2.0, 3.0, 4.0],
    }


def test_link_without_replies_is_silent() -> None:
    assert train([], sent=20, loss=0.5).silent(LATE)
    assert not train([], sent=20, loss=0.5).silent(0.1)
    assert not train(PROMPT[:1], sent=20, loss=0.5).silent(LATE)


def test_requests_and_answers() -> None:
    requested = echo_request(77, 70_000, 56)
    assert len(requested) == 56
    assert checksum(requested) == 0
    answered = bytes([0]) + requested[1:]
    assert parse_reply(bytes([0x45]) + bytes(19) + answered, 77) == 70_000 & 0xFFFF
    assert parse_reply(answered, 77) == 70_000 & 0xFFFF
    assert parse_reply(bytes([0x45]) + bytes(19) + answered, 78) is None
    assert parse_reply(bytes([0x45]) + bytes(19) + requested, 77) is None
