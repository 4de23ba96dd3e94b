"""Adds the earlier names of classes, functions, members and keyword arguments to a module that was just imported."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import wraps
from importlib import import_module
from inspect import getattr_static, iscoroutinefunction
from types import ModuleType
from typing import Any


def add_aliases(module: ModuleType, aliases: Mapping[str, str]) -> None:
    """Applies one section of aliases.txt."""
    keywords: dict[str, dict[str, str]] = {}
    for old, new in aliases.items():
        path, _, keyword = old.removesuffix(")").partition("(")
        owner, _, member = path.rpartition(".")
        if keyword:
            keywords.setdefault(path, {})[keyword] = new
        elif owner:
            _alias_member(getattr(module, owner), member, new)
    for path, renamed in keywords.items():
        owner, _, function = path.rpartition(".")
        _alias_keywords(getattr(module, owner) if owner else module, function, renamed)
    _alias_globals(module, aliases)


def _alias_globals(module: ModuleType, aliases: Mapping[str, str]) -> None:
    """Resolves names on first use, since a name may have moved to a module that imports this one."""
    fallback = vars(module).get("__getattr__")

    def lookup(name: str) -> Any:
        if name in aliases:
            other, _, new = aliases[name].rpartition(":")
            return getattr(import_module(f"raftstorm.{other}") if other else module, new)
        if fallback is None:
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        return fallback(name)

    vars(module)["__getattr__"] = lookup


class _MemberAlias:
    """A descriptor that forwards reads and writes to the current name of a member."""

    def __init__(self, old: str, new: str) -> None:
        self._old, self._new = old, new

    def __get__(self, instance: object, cls: type) -> Any:
        if getattr_static(cls, self._old) is not self:
            # An override under the old name called super(). It also has the new name, and must not call itself.
            inherited = next(
                vars(base)[self._new]
                for base in cls.__mro__
                if self._new in vars(base) and vars(base)[self._new] is not vars(base).get(self._old)
            )
            return inherited.__get__(instance, cls)
        return getattr(cls if instance is None else instance, self._new)

    def __set__(self, instance: object, value: object) -> None:
        setattr(instance, self._new, value)


def _alias_member(owner: Any, old: str, new: str) -> None:
    """Also makes a subclass that overrides the old name override the new one."""
    previous = vars(owner).get("__init_subclass__")

    def init_subclass(cls: Any, /, **options: Any) -> None:
        (previous.__get__(None, cls) if previous else super(owner, cls).__init_subclass__)(**options)
        if old in vars(cls) and new not in vars(cls):
            setattr(cls, new, vars(cls)[old])

    setattr(owner, old, _MemberAlias(old, new))
    owner.__init_subclass__ = classmethod(init_subclass)


def _alias_keywords(owner: object, name: str, renamed: Mapping[str, str]) -> None:
    function = getattr_static(owner, name)
    if isinstance(function, classmethod | staticmethod):
        setattr(owner, name, type(function)(_accept_keywords(function.__func__, renamed)))
    else:
        setattr(owner, name, _accept_keywords(function, renamed))


def _accept_keywords(function: Callable[..., Any], renamed: Mapping[str, str]) -> Callable[..., Any]:
    def call(*arguments: Any, **keywords: Any) -> Any:
        if not keywords:
            return function(*arguments)
        translated = {new: keywords.pop(old) for old, new in renamed.items() if old in keywords}
        return function(*arguments, **keywords | translated)

    async def call_async(*arguments: Any, **keywords: Any) -> Any:
        return await call(*arguments, **keywords)

    return wraps(function)(call_async if iscoroutinefunction(function) else call)
