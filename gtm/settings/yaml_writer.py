# SPDX-License-Identifier: Apache-2.0
"""Writes YAML that `yaml_parser` and PyYAML both read back unchanged, and that is safe to print."""

from collections.abc import Iterable

import yaml

from gtm.model.syntax.printable import escape_controls
from gtm.settings.yaml_parser import needs_quotes

_STRING_TAG = "tag:yaml.org,2002:str"


class _Dumper(yaml.SafeDumper):
    """PyYAML follows YAML 1.1, so by itself it would not quote `1e3` or `0o17`."""

    def represent_data(self, data: object) -> yaml.Node:
        if isinstance(data, str) and escape_controls(data) != data:  # Only this style has escape sequences.
            return self.represent_scalar(_STRING_TAG, data, style='"')
        if isinstance(data, str) and needs_quotes(data):
            return self.represent_scalar(_STRING_TAG, data, style="'")
        return super().represent_data(data)


def dump_yaml(value: object, *, width: int | None = None, flow_style: bool | None = False) -> str:
    """Return one document. With `flow_style=None`, only collections of scalars are written inline."""
    return dump_yaml_documents([value], width=width, flow_style=flow_style)


def dump_yaml_documents(
    values: Iterable[object], *, width: int | None = None, flow_style: bool | None = False
) -> str:
    """Return a document for each value, with the keys in their order."""
    text = yaml.dump_all(
        list(values),
        Dumper=_Dumper,
        sort_keys=False,
        allow_unicode=True,
        width=width,
        default_flow_style=flow_style,
    )
    return escape_controls(text)
