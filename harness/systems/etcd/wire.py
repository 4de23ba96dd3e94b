"""Encodes and decodes the JSON of etcd's gateway.

Keys and values are base64, 64-bit integers are strings, and default values are omitted. A missing or mistyped field
raises Indefinite, because a malformed response proves nothing.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from binascii import Error as NotBase64
from collections.abc import Mapping
from typing import Any, Final, TypeVar

import msgspec

from raftstorm.harness.plugins.system import Indefinite
from raftstorm.harness.systems.etcd.errors import MALFORMED

Message = dict[str, Any]
T = TypeVar("T")


def key(text: str) -> str:
    return b64encode(text.encode()).decode()


def value(item: Any) -> str:
    return b64encode(msgspec.json.encode(item)).decode()


EVERYTHING: Final[Message] = {"key": b64encode(b"\0").decode(), "range_end": b64encode(b"\0").decode()}
"""The range that covers all keys."""


def prefix(text: str) -> Message:
    """Returns the range of all keys with a non-empty ASCII prefix."""
    return {"key": key(text), "range_end": key(text[:-1] + chr(ord(text[-1]) + 1))}


def key_of(pair: Mapping[str, Any]) -> str:
    return _bytes(pair, "key").decode()


def value_of(pair: Mapping[str, Any]) -> Any:
    try:
        return msgspec.json.decode(_bytes(pair, "value"))
    except msgspec.DecodeError:
        raise Indefinite(MALFORMED) from None


def integer(message: Mapping[str, Any], name: str) -> int:
    """Returns an integer field, or 0 if it is omitted."""
    field = message.get(name, 0)
    if isinstance(field, int) and not isinstance(field, bool):
        return field
    if isinstance(field, str) and field.lstrip("-").isdecimal():
        return int(field)
    raise Indefinite(MALFORMED)


def text(message: Mapping[str, Any], name: str) -> str:
    return _of_type(str, message.get(name))


def submessage(message: Mapping[str, Any], name: str) -> Message:
    return _of_type(dict, message.get(name))


def messages(message: Mapping[str, Any], name: str) -> list[Message]:
    return [_of_type(dict, item) for item in _of_type(list, message.get(name, []))]


def succeeded(response: Mapping[str, Any]) -> bool:
    """Returns True if a transaction's comparisons held."""
    return _of_type(bool, response.get("succeeded", False))


def _of_type(expected: type[T], field: object) -> T:
    if not isinstance(field, expected):
        raise Indefinite(MALFORMED)
    return field


def revision(message: Mapping[str, Any]) -> int:
    """Returns the store revision from a response's header."""
    return integer(submessage(message, "header"), "revision")


def _bytes(pair: Mapping[str, Any], name: str) -> bytes:
    field = pair.get(name, "")
    try:
        return b64decode(field, validate=True)
    except (NotBase64, TypeError, ValueError):
        raise Indefinite(MALFORMED) from None
