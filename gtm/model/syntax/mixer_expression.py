# SPDX-License-Identifier: Apache-2.0
"""Parses the attribute expressions in Mixer resources.

Only forms that a gateway can evaluate from a request are accepted, and all others are rejected. See
https://istio.io/v1.5/docs/reference/config/policy-and-telemetry/expression-language/.
"""

import re
from dataclasses import dataclass

from gtm.model.document_base import require_single_line
from gtm.model.traffic import TextMatch

_ATTRIBUTE = re.compile(r'([a-z_]+(?:\.[a-z_]+)+)(?:\[\s*"([^"]+)"\s*\])?')
_LITERAL = re.compile(r'"([^"\\]*)"|`([^`]*)`')
_MATCH = re.compile(r"match\((?P<value>.+),\s*(?P<text>\"[^\"]*\")\s*\)", re.DOTALL)
_METHOD = re.compile(r"(?P<value>.+)\.(?P<how>startsWith|endsWith)\((?P<text>\"[^\"]*\")\)", re.DOTALL)
_COMPARED = re.compile(r"(?P<value>.+?)\s*(?P<sign>==|!=)\s*(?P<text>\"[^\"]*\"|true|false)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class MixerAttribute:
    """An attribute with an optional map key, such as `request.headers["cookie"]`."""

    name: str
    map_key: str = ""


MixerValueExpression = tuple[MixerAttribute | str, ...]
"""Alternatives, of which the first that is present applies. A literal is always present."""


@dataclass(frozen=True, slots=True)
class AttributeComparison:
    """A test that a value matches `text_match`, or that it does not."""

    value: MixerValueExpression
    text_match: TextMatch
    should_match: bool = True


def parse_mixer_value(mixer_expression: str) -> MixerValueExpression:
    """Parse `request.headers["x"] | destination.service.name | "unknown"`, or raise ValueError."""
    alternatives: list[MixerAttribute | str] = []
    for operand in _split_top_level(_strip_parentheses(mixer_expression), "|"):
        literal, attribute = _LITERAL.fullmatch(operand), _ATTRIBUTE.fullmatch(operand)
        if literal is not None:
            alternatives.append(literal[1] if literal[1] is not None else literal[2])
        elif attribute is not None:
            alternatives.append(MixerAttribute(attribute[1], require_single_line(attribute[2] or "").lower()))
        else:
            raise ValueError(
                f"{operand!r} is neither an attribute nor a string; write it as a local rate limit"
            )
    return tuple(alternatives)


def parse_mixer_condition(text: str) -> tuple[AttributeComparison, ...]:
    """Parse a condition into tests that must all pass. Raises ValueError if gateways cannot evaluate it."""
    return tuple(
        test
        for clause in _split_top_level(_strip_parentheses(text), "&&")
        if (test := _parse_comparison(_strip_parentheses(clause), should_match=True)) is not None
    )


def _parse_comparison(text: str, *, should_match: bool) -> AttributeComparison | None:
    while text.startswith("!"):
        text = _strip_parentheses(text[1:])
        should_match = not should_match
    if text in {"", "true"} and should_match:
        return None
    call = _MATCH.fullmatch(text) or _METHOD.fullmatch(text)
    if call is not None:
        pattern = call["text"][1:-1]
        method = call.groupdict().get("how")
        glob = {"startsWith": f"{pattern}*", "endsWith": f"*{pattern}"}.get(method or "", pattern)
        return AttributeComparison(parse_mixer_value(call["value"]), read_glob(glob), should_match)
    comparison = _COMPARED.fullmatch(text)
    if comparison is None:
        raise ValueError(
            f"{text!r} cannot be evaluated at a gateway; write match(…), startsWith, endsWith, == or !="
        )
    expects_equal = should_match is (comparison["sign"] == "==")
    if comparison["text"] in {"true", "false"}:
        return _parse_comparison(
            _strip_parentheses(comparison["value"]),
            should_match=expects_equal is (comparison["text"] == "true"),
        )
    return AttributeComparison(
        parse_mixer_value(comparison["value"]), TextMatch("exact", comparison["text"][1:-1]), expects_equal
    )


def read_glob(text: str) -> TextMatch:
    """Parse a string with an optional `*` at one end."""
    if text == "*":
        return TextMatch("present")
    if text.endswith("*"):
        return TextMatch("prefix", text[:-1])
    if text.startswith("*"):
        return TextMatch("regex", f".*{re.escape(text[1:])}")
    return TextMatch("exact", text)


def _strip_parentheses(mixer_expression: str) -> str:
    mixer_expression = mixer_expression.strip()
    while (
        mixer_expression.startswith("(")
        and mixer_expression.endswith(")")
        and len(_split_top_level(mixer_expression[1:-1], None)) == 1
    ):
        mixer_expression = mixer_expression[1:-1].strip()
    return mixer_expression


def _split_top_level(expression: str, separator: str | None) -> list[str]:
    """Split outside quotes and brackets. Without a separator, two parts mean unbalanced brackets."""
    parts = []
    quote = ""
    depth = start = index = 0
    while index < len(expression):
        character = expression[index]
        if quote:
            quote = "" if character == quote else quote
        elif character in '"`':
            quote = character
        else:
            depth += (character in "([") - (character in ")]")
            if depth < 0:
                return [expression, ""]
            if separator is not None and depth == 0 and expression.startswith(separator, index):
                parts.append(expression[start:index].strip())
                index += len(separator)
                start = index
                continue
        index += 1
    return [*parts, expression[start:].strip()]
