"""One-line descriptions of exceptions, with the file and line to look at."""

from __future__ import annotations

from collections.abc import Collection
from traceback import walk_tb
from types import FrameType


def package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def describe_exception(error: BaseException, packages: Collection[str] = ()) -> str:
    """Describes an exception by its innermost frame within `packages`, or else by its innermost frame."""
    text = f"{type(error).__name__}: {' '.join(str(error).split()) or 'no message'}"
    frames = list(walk_tb(error.__traceback__))
    if not frames or isinstance(error, SyntaxError):  # a SyntaxError's message already has the location
        return text
    frame, line = ([entry for entry in frames if package_of(entry[0]) in packages] or frames)[-1]
    return f"{text} (at {frame.f_code.co_filename}:{line}, in {frame.f_code.co_name})"
