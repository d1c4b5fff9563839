# SPDX-License-Identifier: Apache-2.0
"""Calls the resource codec of whichever release runs this script. Input and output are JSON."""

import json
import sys
from typing import Literal, get_args, get_origin

from pydantic import BaseModel

from gtm.model.document import KINDS
from gtm.model.errors import RecordError
from gtm.policy.load import load_documents
from gtm.store import codec, keys


def encode(manifests):
    """Return the etcd records of each manifest's valid resources."""
    return [
        {keys.document(each.key): codec.encode(each).decode() for each in load_documents(text)[0]}
        for text in manifests
    ]


def decode(records):
    """Return the error for each record that is rejected."""
    errors = []
    for key, value in records:
        try:
            codec.decode(key, value.encode())
        except RecordError as error:
            errors.append(str(error))
    return errors


def fields(_):
    """Return the path of every resource field, and whether it is stored when the manifest omits it."""
    return {path: stored for kind, model in KINDS.items() for path, stored in _walk(model, kind, ())}


def _walk(annotation, path, parents):
    if not (isinstance(annotation, type) and issubclass(annotation, BaseModel)):
        for argument in get_args(getattr(annotation, "__value__", annotation)):
            yield from _walk(argument, path, parents)
    elif annotation not in parents:
        # A required literal, such as `fault`, tells the members of a union apart.
        required = (field.annotation for field in annotation.model_fields.values() if field.is_required())
        tag = "".join(f"[{get_args(each)[0]}]" for each in required if get_origin(each) is Literal)
        for name, field in annotation.model_fields.items():
            child = f"{path}{tag if parents else ''}.{field.alias or name}"
            default = field.get_default(call_default_factory=True)
            excluded = field.exclude or (field.exclude_if and field.exclude_if(default))
            yield child, default is not None and not excluded
            yield from _walk(field.annotation, child, (*parents, annotation))


if __name__ == "__main__":
    functions = {"encode": encode, "decode": decode, "fields": fields}
    json.dump([functions[name](argument) for name, argument in json.load(sys.stdin)], sys.stdout)
