# SPDX-License-Identifier: Apache-2.0
"""Prints each kind, field and enum value that this release reads, in the syntax of `ADDED_IN`."""

import json

from gtm.model.document import KINDS


def _terms(schema, path, definitions, parents=()):
    if reference := schema.get("$ref"):
        if reference not in parents:
            definition = definitions[reference.rpartition("/")[2]]
            yield from _terms(definition, path, definitions, (*parents, reference))
        return
    for value in schema.get("enum", [schema["const"]] if "const" in schema else ()):
        yield f"{path}={value}"
    children = [(each, path) for key in ("anyOf", "oneOf", "allOf") for each in schema.get(key, ())]
    items = [schema.get("items"), schema.get("additionalProperties"), *schema.get("prefixItems", ())]
    items += schema.get("patternProperties", {}).values()
    children += [(each, f"{path}.*") for each in items if isinstance(each, dict)]
    for name, field in schema.get("properties", {}).items():
        yield f"{path}.{name}"
        if name not in schema.get("required", ()):
            yield f"{path}.{name}=null"
        children.append((field, f"{path}.{name}"))
    for child, child_path in children:
        yield from _terms(child, child_path, definitions, parents)


def vocabulary(kinds, mode):
    """`mode` is `validation` for what a process reads, and `serialization` for what it stores."""
    terms = set(kinds)
    for kind, model in kinds.items():
        schema = model.model_json_schema(mode=mode)
        terms.update(_terms(schema, kind, schema.get("$defs", {})))
    return terms


if __name__ == "__main__":
    print(json.dumps(sorted(vocabulary(KINDS, "validation"))))
