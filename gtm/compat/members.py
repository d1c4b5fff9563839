# SPDX-License-Identifier: Apache-2.0
"""Gives a module's classes and functions the old names of their members and keyword arguments."""

import functools
import inspect
import warnings
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping
from operator import attrgetter
from types import ModuleType
from typing import cast


def add_old_names(module: ModuleType, rows: Iterable[tuple[str, str]]) -> None:
    """Apply the member and keyword rows of the alias table. Their paths come without the module."""
    keywords = defaultdict[str, dict[str, str]](dict)
    for old_path, new_path in rows:
        if new_path.endswith(")"):
            function, _, new = new_path[:-1].partition("(")
            keywords[function][old_path[:-1].partition("(")[2]] = new
        else:
            class_name, _, new = new_path.rpartition(".")
            old = old_path.rpartition(".")[2]
            setattr(attrgetter(class_name)(module), old, _RenamedMember(old, new))
    for function, new_names in keywords.items():
        class_name, _, name = function.rpartition(".")
        owner = attrgetter(class_name)(module) if class_name else module
        current = vars(owner)[name]
        if isinstance(current, classmethod | staticmethod):
            setattr(owner, name, type(current)(_with_old_keywords(current.__func__, new_names)))
        else:
            setattr(owner, name, _with_old_keywords(current, new_names))


class _RenamedMember:
    """Forwards the old name of a method, property, attribute or field to the current one."""

    def __init__(self, old: str, new: str) -> None:
        self._old, self._new = old, new

    def __get__(self, instance: object, owner: type) -> object:
        # Libraries read every attribute of a class when they inspect it, so only an instance warns.
        if instance is None:
            return getattr(owner, self._new, self)
        self._warn(instance)
        return getattr(instance, self._new)

    def __set__(self, instance: object, value: object) -> None:
        self._warn(instance)
        setattr(instance, self._new, value)

    def _warn(self, instance: object) -> None:
        owner = type(instance).__name__
        message = f"{owner}.{self._old} is deprecated; use {owner}.{self._new}"
        warnings.warn(message, DeprecationWarning, stacklevel=3)


def _with_old_keywords(
    function: Callable[..., object], new_names: Mapping[str, str]
) -> Callable[..., object]:
    old_names = frozenset(new_names)

    def rename(keywords: dict[str, object]) -> None:
        for old in old_names.intersection(keywords):
            message = f"{function.__qualname__}({old}=) is deprecated; use {new_names[old]}="
            warnings.warn(message, DeprecationWarning, stacklevel=3)
            # `dataclasses.replace` passes the field's previous value under the new name.
            keywords[new_names[old]] = keywords.pop(old)

    def call(*arguments: object, **keywords: object) -> object:
        if keywords and not old_names.isdisjoint(keywords):
            rename(keywords)
        return function(*arguments, **keywords)

    async def call_async(*arguments: object, **keywords: object) -> object:
        rename(keywords)
        return await cast("Awaitable[object]", function(*arguments, **keywords))

    wrapper = functools.wraps(function)(call_async if inspect.iscoroutinefunction(function) else call)
    vars(wrapper)["old_keywords"] = new_names
    for method in ("cache_clear", "cache_info"):
        if hasattr(function, method):
            setattr(wrapper, method, getattr(function, method))
    return wrapper
