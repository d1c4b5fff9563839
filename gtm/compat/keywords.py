# SPDX-License-Identifier: Apache-2.0
"""Wraps a function so that it accepts keyword arguments under other names."""

import functools
import inspect
from collections.abc import Awaitable, Callable, Mapping
from types import CodeType, FunctionType
from typing import cast

from gtm.compat.deprecation import convert, warn_at_caller

Function = Callable[..., object]

_MISSING = object()
_FAST_WRAPPER = """
def call({parameters}, **_other_keywords):
    if _other_keywords{missing_checks}:
        return _call_slowly({{{arguments_by_name}}}, _other_keywords)
    return _function({arguments})
"""


def with_old_keywords(
    function: Function, new_names: Mapping[str, str], converters: Mapping[str, str]
) -> Function:
    """Accept the keys of `new_names` as keywords. `converters` has a function's path for some of them."""

    def rename(keywords: dict[str, object]) -> None:
        for old in new_names.keys() & keywords:
            warn_at_caller(f"{function.__qualname__}({old}=) is deprecated; use {new_names[old]}=")
            value = keywords.pop(old)
            # `dataclasses.replace` passes the field's previous value under the new name.
            keywords[new_names[old]] = convert(converters[old], value) if old in converters else value

    wrapper = _wrap(function, rename)
    if _has_simple_signature(function):
        wrapper = _with_fast_path(cast("FunctionType", function), wrapper)
    functools.update_wrapper(wrapper, function)
    vars(wrapper)["old_keywords"] = new_names
    for method in ("cache_clear", "cache_info"):
        if hasattr(function, method):
            setattr(wrapper, method, getattr(function, method))
    return wrapper


def with_new_keywords(override: Function, new_names: Mapping[str, str]) -> Function:
    """Let gtm pass current keywords to an override whose parameters have the released names."""
    parameters = inspect.signature(override).parameters
    old_names = {new: old for old, new in new_names.items() if old in parameters and new not in parameters}

    def rename(keywords: dict[str, object]) -> None:
        for new in old_names.keys() & keywords:
            keywords[old_names[new]] = keywords.pop(new)

    return functools.update_wrapper(_wrap(override, rename), override) if old_names else override


def _wrap(function: Function, rename: Callable[[dict[str, object]], None]) -> Function:
    def call(*arguments: object, **keywords: object) -> object:
        if not keywords:
            return function(*arguments)
        rename(keywords)
        return function(*arguments, **keywords)

    async def call_async(*arguments: object, **keywords: object) -> object:
        rename(keywords)
        return await cast("Awaitable[object]", function(*arguments, **keywords))

    return call_async if inspect.iscoroutinefunction(function) else call


def _has_simple_signature(function: Function) -> bool:
    """Return whether this is a synchronous Python function, all of whose arguments can be passed by name."""
    other_kinds = inspect.CO_VARARGS | inspect.CO_VARKEYWORDS | inspect.CO_COROUTINE
    return isinstance(function, FunctionType) and not (
        function.__code__.co_flags & other_kinds or function.__code__.co_posonlyargcount
    )


def _with_fast_path(function: FunctionType, slow_wrapper: Function) -> Function:
    """Generate a wrapper with the function's own parameters, which calls `slow_wrapper` only for others.

    gtm's own calls pass through the wrapper too, and `*args, **kwargs` costs up to five times as much.
    """
    code = function.__code__
    names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    positional, keyword_only = names[: code.co_argcount], names[code.co_argcount :]
    defaults = dict(zip(reversed(positional), reversed(function.__defaults__ or ()), strict=False))
    defaults |= function.__kwdefaults__ or {}
    source = _FAST_WRAPPER.format(
        parameters=", ".join([*positional, "*", *keyword_only] if keyword_only else positional),
        missing_checks="".join(f" or {name} is _MISSING" for name in names if name not in defaults),
        arguments_by_name=", ".join(f"{name!r}: {name}" for name in names),
        arguments=", ".join([*positional, *(f"{name}={name}" for name in keyword_only)]),
    )

    def call_slowly(arguments: dict[str, object], other_keywords: dict[str, object]) -> object:
        passed = {name: value for name, value in arguments.items() if value is not _MISSING}
        return slow_wrapper(**passed, **other_keywords)

    namespace = {
        "__name__": __name__,
        "__package__": __package__,
        "_function": function,
        "_call_slowly": call_slowly,
        "_MISSING": _MISSING,
    }
    constants = compile(source, "<released keywords>", "exec").co_consts
    wrapper = FunctionType(next(value for value in constants if isinstance(value, CodeType)), namespace)
    wrapper.__defaults__ = tuple(defaults.get(name, _MISSING) for name in positional)
    wrapper.__kwdefaults__ = {name: defaults.get(name, _MISSING) for name in keyword_only}
    return wrapper
