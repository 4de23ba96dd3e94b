"""Finds a value in a text in which any of its characters may be escaped, as in JSON, URLs, HTML, SQL or a shell.

Escapes mix and nest, so their combinations cannot be listed. Instead, the text is unescaped layer by layer, and each
layer is searched. A value may itself contain what looks like an escape, so it is unescaped in the same way.

That is too slow for the whole of a log. But a run of ASCII letters and digits either stays as it is, or has one of the
rare escapes of such a character. Only blocks with the value's runs, or with such an escape, are unescaped.
"""

from __future__ import annotations

import html
import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache
from typing import Final, NamedTuple

MAX_LAYERS: Final = 8
BLOCK_BYTES: Final = 1 << 14
MIN_UNESCAPED_BYTES: Final = 5
"""If unescaping leaves less of a value, the rest would match by accident."""
_ESCAPE: Final = re.compile(
    rb"""\\u[dD][89abAB]\h{2}\\u[dD][c-fC-F]\h{2}  # a surrogate pair
       | \\u\h{4} | %u\h{4} | \\U\h{8} | \\[ux]\{\h{1,6}\}
       | \\x\h{2} | %\h{2} | \\[0-3][0-7]{2}
       | &\#[0-9]{1,7}; | &\#[xX]\h{1,6}; | &[A-Za-z][A-Za-z0-9]{1,31};
       | '\\'' | '"'"' | '' | "" | \$\$  # shells, SQL, CSV and Compose
       | \\(?!%\h{2}|&\#?\w{1,31};)[^A-Za-z0-9\n] | \\[abfnrtv] | \+""".replace(rb"\h", rb"[0-9a-fA-F]"),
    re.VERBOSE,
)
_CONTROLS: Final = {
    rb"\a": b"\a",
    rb"\b": b"\b",
    rb"\f": b"\f",
    rb"\n": b"\n",
    rb"\r": b"\r",
    rb"\t": b"\t",
    rb"\v": b"\v",
}
_HEX: Final = rb"(?:3[0-9]|[46][1-9a-fA-F]|[57][0-9aA])"
_DECIMAL: Final = rb"(?:4[89]|5[0-7]|6[5-9]|[78][0-9]|9[0789]|1[01][0-9]|12[012])"
_OCTAL: Final = rb"(?:06[0-7]|07[01]|1[04][1-7]|1[1256][0-7]|1[37][012])"
_AFTER_BACKSLASH: Final = rb"(?:[uUx]\{?0{,6}%b|%b)" % (_HEX, _OCTAL)
_AFTER_HASH: Final = rb"(?:[xX]0{,4}%b|0{,5}%b)[;%%]" % (_HEX, _DECIMAL)
_ESCAPED_ALPHANUMERICS: Final = (
    re.compile(rb"\\" + _AFTER_BACKSLASH),
    re.compile(rb"%%(?:25){,3}(?:(?:u00)?%b|5[cC]%b|23%b)" % (_HEX, _AFTER_BACKSLASH, _AFTER_HASH)),
    re.compile(rb"#" + _AFTER_HASH),
)
"""Each pattern begins with one fixed byte, which makes the three searches quicker than one for all of them."""


class Value:
    """A value to look for."""

    def __init__(self, raw: bytes) -> None:
        self.raw = raw
        self.runs: list[bytes] = re.findall(rb"[A-Za-z0-9]+", raw)
        self.longest_run = max(self.runs, key=len, default=b"")

    @cached_property
    def forms(self) -> list[bytes]:
        """What unescaping may turn it into."""
        # A backslash that was left as it is merges with an escape that follows it.
        starts = (self.raw, self.raw.replace(b"\\", b""))
        forms = [*starts, *(layer.text for start in starts for layer in _layers(start))]
        with suppress(UnicodeError):
            forms.append(self.raw.decode().encode("latin-1"))  # \xe9 may stand for a character instead of a byte
        return [form for form in dict.fromkeys(forms) if len(form) >= MIN_UNESCAPED_BYTES]


class Occurrence(NamedTuple):
    start: int
    end: int
    value: bytes


def search(data: bytes, values: Sequence[Value]) -> tuple[list[bytes], list[Occurrence]]:
    """Returns the values that occur as they are, and the occurrences that have escapes, in order.

    The `values` are sorted longest first. Of occurrences that overlap, the longer value's wins."""
    # A request or a response is often shorter than most values.
    fitting = values[bisect_left(values, -len(data), key=lambda value: -len(value.raw)) :]
    if not fitting:
        return [], []
    # `in` first tries to read its operand as an integer, which takes longer than searching a short text.
    likely = [value for value in fitting if data.find(value.longest_run) >= 0]
    escaped: list[Occurrence] = []
    for offset, block in _blocks(data):
        if any(pattern.search(block) for pattern in _ESCAPED_ALPHANUMERICS):
            candidates = fitting
        else:
            candidates = [value for value in likely if all(run in block for run in value.runs)]
        for start, end, value in _find_escaped(block, candidates) if candidates else ():
            escaped.append(Occurrence(offset + start, offset + end, value))
    return [value.raw for value in likely if value.raw in data], escaped


def _blocks(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields groups of whole lines, each with its offset."""
    start = 0
    while start < len(data):
        end = data.find(b"\n", start + BLOCK_BYTES) + 1 or len(data)
        yield start, data[start:end]
        start = end


def _find_escaped(block: bytes, values: Sequence[Value]) -> list[Occurrence]:
    """A match in a shallower layer wins, because a deeper one may have merged the value's end with a closing quote."""
    layers = _layers(block)
    taken = bytearray(len(block))
    found = []
    for value in values:
        for depth, layer in enumerate(layers, 1):
            for span in _spans(layer.text, value.forms):
                start, end = _original_span(span, layers[:depth])
                if taken.find(1, start, end) < 0:
                    taken[start:end] = b"\1" * (end - start)
                    found.append(Occurrence(start, end, value.raw))
    return sorted(each for each in found if block[each.start : each.end] != each.value)


def _original_span(span: tuple[int, int], layers: Sequence[_Layer]) -> tuple[int, int]:
    start, end = span
    for layer in reversed(layers):
        start = layer.position_before(start)
        end = layer.position_before(end)
    return start, end


def _spans(text: bytes, forms: Sequence[bytes]) -> Iterator[tuple[int, int]]:
    for form in forms:
        start = text.find(form)
        while start >= 0:
            yield start, start + len(form)
            start = text.find(form, start + len(form))


class _Layer:
    """A text with one layer of escapes removed."""

    def __init__(self, escaped: bytes) -> None:
        self.escaped = escaped
        self.text = _ESCAPE.sub(lambda escape: _unescape(escape[0]), escaped)

    def position_before(self, position: int) -> int:
        """Converts a position in `text` to one in `escaped`."""
        ends, shifts = self._shifts
        return position + shifts[bisect_right(ends, position)]

    @cached_property
    def _shifts(self) -> tuple[list[int], list[int]]:
        """Where each escape's replacement ends in `text`, and how many bytes were lost before each and after all."""
        ends, shifts = [], [0]
        for escape in _ESCAPE.finditer(self.escaped):
            shifts.append(shifts[-1] + len(escape[0]) - len(_unescape(escape[0])))
            ends.append(escape.end() - shifts[-1])
        return ends, shifts


def _layers(text: bytes) -> list[_Layer]:
    layers: list[_Layer] = []
    while len(layers) < MAX_LAYERS and (layer := _Layer(text)).text != text:
        layers.append(layer)
        text = layer.text
    return layers


@lru_cache(maxsize=4096)
def _unescape(escape: bytes) -> bytes:
    """Returns what a match of `_ESCAPE` stands for."""
    if escape == b"+":
        return b" "
    if escape.startswith(b"&"):
        return html.unescape(escape.decode()).encode() or escape
    if len(escape) == 2 or escape.startswith(b"'"):
        return _CONTROLS.get(escape, escape[-1:])
    if escape.startswith(b"\\") and escape[1:].isdigit():
        return bytes([int(escape[1:], 8)])
    numbers = [int(digits, 16) for digits in re.findall(rb"[0-9a-fA-F]+", escape)]
    if len(escape) <= len(rb"\xff"):
        return bytes(numbers)
    with suppress(ValueError, OverflowError):  # it is no character
        return "".join(map(chr, numbers)).encode("utf-16", "surrogatepass").decode("utf-16").encode()
    return escape
