# SPDX-License-Identifier: Apache-2.0
"""Lets the released name of a msgspec Struct accept the released names of its fields as keywords.

A Struct's constructor cannot be wrapped. Its released name therefore resolves to a subclass, whose metaclass
renames the keywords and returns an instance of the current class. gtm's own calls cost nothing more.
"""

from collections.abc import Mapping
from functools import cache

from msgspec import StructMeta

from gtm.compat.deprecation import warn_at_caller
from gtm.compat.members import STRUCT_KEYWORDS


class _ReleasedStructMeta(StructMeta):
    old_keywords: Mapping[str, str]

    def __call__(self, *arguments: object, **keywords: object) -> object:
        for old in self.old_keywords.keys() & keywords:
            new = self.old_keywords[old]
            warn_at_caller(f"{self.__name__}({old}=) is deprecated; use {new}=")
            keywords[new] = keywords.pop(old)
        if current_class := vars(self).get("_current_class"):
            return current_class(*arguments, **keywords)
        return super().__call__(*arguments, **keywords)

    def __instancecheck__(self, instance: object) -> bool:
        return vars(self).get("_current_class", self) in type(instance).__mro__


@cache
def released_struct(current_class: type) -> type:
    """Return the class to which the released names of a Struct with renamed fields resolve."""
    namespace = {
        "__module__": current_class.__module__,
        "_current_class": current_class,
        "old_keywords": getattr(current_class, STRUCT_KEYWORDS),
    }
    return _ReleasedStructMeta(current_class.__name__, (current_class,), namespace)
