"""Reads the history.edn files of Jepsen, Maelstrom and Knossos."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, Unpack

from raftstorm.checkers.formats.edn_records import edn_records, transcode_large
from raftstorm.checkers.formats.history_builder import READ_MODES
from raftstorm.checkers.formats.normalize import ReadOptions, build_history
from raftstorm.checkers.formats.raftstorm import decode_standard_lines
from raftstorm.checkers.history import History

_EXPLICIT_NIL: Final = re.compile(rb":nil[\s,\]}]")


def read_jepsen_edn(data: bytes, **options: Unpack[ReadOptions]) -> History:
    return read_edn_events(data, ("type", "f"), **options)


def read_edn_events(data: bytes, required: Sequence[str], **options: Unpack[ReadOptions]) -> History:
    """Parses a Jepsen EDN history.

    If the file spells null as :nil, nil reads are treated as real values. Raises HistoryError.
    """
    if options.get("ignore_nil_reads") is None and _EXPLICIT_NIL.search(data):
        options["ignore_nil_reads"] = False
    json_lines = transcode_large(data)
    if json_lines is not None:
        history = decode_standard_lines(json_lines, **options)
        if history is not None and READ_MODES.issuperset(history.read_modes):
            return history
    return build_history(edn_records(data, json_lines, required), **options)
