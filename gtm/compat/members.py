# SPDX-License-Identifier: Apache-2.0
"""Gives a module's classes and functions the old names of their members and keyword arguments.

A subclass in another package may override a member under its old name. It then gets the same override under
the current name, which is the one that gtm calls.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from operator import attrgetter
from types import FunctionType, ModuleType
from typing import cast

from gtm.compat import CONVERSIONS, OWN_PACKAGES
from gtm.compat.deprecation import convert, warn_at_caller
from gtm.compat.keywords import Function, with_new_keywords, with_old_keywords

STRUCT_KEYWORDS = "_released_keywords"
"""The class attribute that holds the renamed keywords of a msgspec Struct, for `gtm.compat.structs`."""

_NewNames = Mapping[str, str]
"""The current name for each old name."""
_super = cast("Callable[[type, type], type]", super)
"""`super` for classes that are known only at run time, which mypy rejects."""


def add_old_names(module: ModuleType, rows: Iterable[tuple[str, str]]) -> None:
    """Apply the member and keyword rows of the alias table. Their paths come without the module."""
    members = defaultdict[str, dict[str, str]](dict)
    keywords = defaultdict[str, dict[str, dict[str, str]]](lambda: defaultdict(dict))
    for old_path, new_path in rows:
        if new_path.endswith(")"):
            function, _, new = new_path[:-1].partition("(")
            class_name, _, name = function.rpartition(".")
            keywords[class_name][name][old_path[:-1].partition("(")[2]] = new
        else:
            class_name, _, new = new_path.rpartition(".")
            members[class_name][old_path.rpartition(".")[2]] = new
    for class_name in members.keys() | keywords.keys():
        owner = attrgetter(class_name)(module) if class_name else module
        conversions = CONVERSIONS.get(f"{module.__name__}:{class_name}", {})
        for old, new in members[class_name].items():
            setattr(owner, old, _RenamedMember(old, new, *conversions.get(old, ())))
        converters = {old: to_current for old, (_, to_current) in conversions.items()}
        if hasattr(owner, "__struct_fields__") and "__init__" in keywords[class_name]:
            setattr(owner, STRUCT_KEYWORDS, keywords[class_name].pop("__init__"))
        if "_replace" in vars(owner) and "__new__" in keywords[class_name]:  # a NamedTuple
            keywords[class_name]["_replace"] = keywords[class_name]["__new__"]
        for name, new_names in keywords[class_name].items():
            wrap = partial(with_old_keywords, new_names=new_names, converters=converters)
            setattr(owner, name, _wrap_method(vars(owner)[name], wrap))
        if isinstance(owner, type):
            _watch_subclasses(owner, members[class_name], keywords[class_name])


def _wrap_method(method: object, wrap: Callable[[Function], Function]) -> object:
    if isinstance(method, classmethod | staticmethod):
        function = wrap(method.__func__)
        return method if function is method.__func__ else type(method)(function)
    return wrap(cast("Function", method))


class _RenamedMember:
    """Forwards the old name of a method, property, attribute or field to the current one."""

    def __init__(
        self, old: str, new: str, released_converter_path: str = "", current_converter_path: str = ""
    ) -> None:
        self._old, self._new = old, new
        self._to_released, self._to_current = released_converter_path, current_converter_path

    def __get__(self, instance: object, owner: type) -> object:
        source = owner if instance is None else instance
        if (override := self._last_override(owner)) is not None:
            # This is `super().old` in an override. The current name would lead back to that override.
            source = super(override, source)
        # Libraries read every attribute of a class when they inspect it, so only an instance warns.
        if instance is None:
            return getattr(source, self._new, self)
        self._warn(instance)
        value = getattr(source, self._new)
        return convert(self._to_released, value) if self._to_released else value

    def __set__(self, instance: object, value: object) -> None:
        self._warn(instance)
        setattr(instance, self._new, convert(self._to_current, value) if self._to_current else value)

    def _last_override(self, owner: type) -> type | None:
        """Return the last class that overrides the old name of a member that a later class defines."""
        override = None
        for base in owner.__mro__:
            if vars(base).get(self._old) is self:
                return override if hasattr(base, self._new) else None
            if self._old in vars(base) and not isinstance(vars(base)[self._old], _RenamedMember):
                override = base
        return None

    def _warn(self, instance: object) -> None:
        owner = type(instance).__name__
        warn_at_caller(f"{owner}.{self._old} is deprecated; use {owner}.{self._new}")


def _watch_subclasses(
    base_class: type, members: _NewNames, new_keywords_by_method: Mapping[str, _NewNames]
) -> None:
    """Adapt the overrides of every later subclass outside gtm. The class's own hook still runs."""
    own_hook = vars(base_class).get("__init_subclass__")
    own_packages = {*OWN_PACKAGES, base_class.__module__.partition(".")[0]}

    def init_subclass(subclass: type, /, **options: object) -> None:
        if own_hook is not None:
            own_hook.__func__(subclass, **options)
        else:
            _super(base_class, subclass).__init_subclass__(**options)
        if subclass.__module__.partition(".")[0] not in own_packages:
            _adapt_members(subclass, members, own_packages)
            _adapt_keywords(subclass, new_keywords_by_method)

    type.__setattr__(base_class, "__init_subclass__", classmethod(init_subclass))


def _adapt_members(subclass: type, members: _NewNames, own_packages: set[str]) -> None:
    """Copy each override from its old name to the current one, unless a nearer class has that name."""
    for old, new in members.items():
        nearest = next(base for base in subclass.__mro__ if old in vars(base) or new in vars(base))
        is_own = nearest.__module__.partition(".")[0] in own_packages
        # A dataclass's field is not looked up in the class, and a class attribute would hide its slot.
        if is_own or new in vars(nearest) or new in getattr(subclass, "__dataclass_fields__", ()):
            continue
        warn_at_caller(f"overriding {old} in {subclass.__name__} is deprecated; use {new}")
        setattr(subclass, new, vars(nearest)[old])


def _adapt_keywords(subclass: type, new_keywords_by_method: Mapping[str, _NewNames]) -> None:
    for name, new_names in new_keywords_by_method.items():
        method = next(vars(base)[name] for base in subclass.__mro__ if name in vars(base))
        if isinstance(method, FunctionType | classmethod | staticmethod):
            adapted = _wrap_method(method, partial(with_new_keywords, new_names=new_names))
            if adapted is not method:
                setattr(subclass, name, adapted)
