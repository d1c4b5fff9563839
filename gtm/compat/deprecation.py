# SPDX-License-Identifier: Apache-2.0
"""Warns about a released member or keyword, and converts the values of those whose type has changed."""

import inspect
import warnings
from importlib import import_module


def convert(function_path: str, value: object) -> object:
    """Call a `module:function` from `CONVERSIONS`. Its module is imported on first use."""
    module, _, name = function_path.partition(":")
    return getattr(import_module(module), name)(value)


def warn_at_caller(message: str) -> None:
    """Issue a DeprecationWarning for the nearest line outside this package and the creation of classes."""
    level, frame = 1, inspect.currentframe()
    while frame is not None and frame.f_back is not None:
        is_own = frame.f_globals.get("__package__") == __package__
        if not is_own and frame.f_code.co_name not in ("__init_subclass__", "__new__"):
            break
        level, frame = level + 1, frame.f_back
    warnings.warn(message, DeprecationWarning, stacklevel=level)
