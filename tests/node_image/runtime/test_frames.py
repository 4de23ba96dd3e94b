"""Framing of peer connections."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftstorm.node_image.runtime.frames import (
    MAX_FRAME_BYTES,
    FrameError,
    FrameReader,
    frame,
    greeting,
    parse_greeting,
)


@pytest.mark.heavy
@given(st.lists(st.binary(max_size=20)), st.data())
def test_frames_are_reassembled_from_any_split(frames: list[bytes], data: st.DataObject) -> None:
    stream = b"".join(map(frame, frames))
    cuts = sorted(data.draw(st.lists(st.integers(0, len(stream)))))
    pieces = [stream[begin:end] for begin, end in zip([0, *cuts], [*cuts, len(stream)], strict=True)]
    reader = FrameReader()
    assert [whole for piece in pieces for whole in reader.feed(piece)] == frames


def test_oversized_frame_is_rejected() -> None:
    with pytest.raises(FrameError, match="bytes"):
        FrameReader().feed((MAX_FRAME_BYTES + 1).to_bytes(4, "big"))


def test_greeting() -> None:
    [payload] = FrameReader().feed(greeting("n1"))
    assert parse_greeting(payload) == "n1"


@pytest.mark.parametrize("payload", [b"", b"{}", b"[]", b"3", b"\xff", b'{"raftstorm": 1, "node": "n1"}'])
def test_invalid_greeting(payload: bytes) -> None:
    with pytest.raises(FrameError):
        parse_greeting(payload)
