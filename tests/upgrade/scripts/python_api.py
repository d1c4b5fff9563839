# SPDX-License-Identifier: Apache-2.0
"""Describes the documented Python API of whichever release runs this script, as JSON.

The input is a JSON list of names such as `gtm.dns.zone.parse_zone`. The output describes them, the types that
they take and return, and the public members of those types. A description is a callable's parameters as
`[name, kind, is_required]`, or null for anything else.
"""

import importlib
import inspect
import json
import sys
import typing
from annotationlib import Format, get_annotations


def describe(value):
    if not (inspect.isroutine(value) or inspect.isclass(value)):
        return None
    try:
        parameters = inspect.signature(value).parameters.values()
    except ValueError:  # it is implemented in C
        return None
    return [[item.name, item.kind.name, item.default is item.empty] for item in parameters]


def own_classes(annotation):
    if inspect.isclass(annotation) and annotation.__module__.startswith("gtm."):
        yield annotation
    for argument in typing.get_args(annotation):
        yield from own_classes(argument)


def describe_class(cls):
    own = [base for base in cls.__mro__ if base.__module__.startswith("gtm.")]
    names = {name for base in own for name in (*vars(base), *get_annotations(base, format=Format.STRING))}
    members = {name: describe(getattr(cls, name, None)) for name in names if not name.startswith("_")}
    return {cls.__name__: describe(cls)} | {f"{cls.__name__}.{name}": each for name, each in members.items()}


if __name__ == "__main__":
    descriptions = {}
    for path in json.load(sys.stdin):
        module, _, name = path.rpartition(".")
        value = getattr(importlib.import_module(module), name)
        descriptions[name] = describe(value)
        for annotation in [value] if inspect.isclass(value) else value.__annotations__.values():
            for cls in own_classes(annotation):
                descriptions |= describe_class(cls)
    json.dump(descriptions, sys.stdout)
