# SPDX-License-Identifier: Apache-2.0
"""Validates CEL (Common Expression Language) expressions without evaluating them.

Envoy rejects a whole listener if it cannot compile one expression. The grammar is
https://github.com/google/cel-spec/blob/master/doc/langdef.md, without the parts that Envoy omits (macros such
as `exists`, string conversion) or that conditions do not need (maps, messages, comments).
"""

import re

from gtm.model.syntax import re2

MAX_LENGTH = 1024
"""Maximum number of characters in an expression."""
_MAX_DEPTH = 50
_MAX_HEIGHT = 28
"""Maximum height of the syntax tree. Envoy allows 32, including the conditions that gtm adds."""
_MAX_PROGRAM = 100
"""Maximum RE2 program size in `matches()`. No Envoy setting raises it."""
_SPACE = " \t\r\n\f"
ROOTS = (
    *("request", "response", "source", "destination", "connection", "upstream", "metadata"),
    *("filter_state", "xds"),
)
"""Top-level attributes that an expression can use (Envoy, "Attributes")."""
_FUNCTIONS = {
    **dict.fromkeys(("size", "int", "uint", "double", "bytes", "timestamp", "duration", "type", "dyn"), 1),
    **dict.fromkeys(("matches", "startsWith", "endsWith", "contains"), 2),
}
"""Functions and their argument counts. Those with two arguments are also methods with one."""
_METHODS = {
    "size": 0,
    **{name: count - 1 for name, count in _FUNCTIONS.items() if count > 1},
    **dict.fromkeys(
        (
            *("getFullYear", "getMonth", "getDate", "getDayOfMonth", "getDayOfWeek", "getDayOfYear"),
            *("getHours", "getMinutes", "getSeconds", "getMilliseconds"),
        ),
        0,
    ),
}
_RESERVED = frozenset(
    (
        *("as", "break", "const", "continue", "else", "for", "function", "if", "import", "in", "let", "loop"),
        *("package", "namespace", "return", "var", "void", "while"),
    )
)
_CONSTANTS = frozenset({"true", "false", "null"})
_STRING = r"""(?:[rR]"[^"\r\n]*"|[rR]'[^'\r\n]*'|"(?:[^"\\\r\n]|\\.)*"|'(?:[^'\\\r\n]|\\.)*')"""
_TOKEN = re.compile(
    rf"[{_SPACE}]*(?:(?P<text>{_STRING})"
    rf"|(?P<number>0x[0-9a-fA-F]{{1,15}}u?|\d+\.\d+(?:[eE][+-]?\d+)?|\d{{1,18}}u?)"
    r"|(?P<name>[A-Za-z_][A-Za-z0-9_]*)|(?P<sign>\|\||&&|[<>=!]=|[-+*/%<>!?:.,()[\]]))",
    re.ASCII,
)
_ESCAPE = re.compile(r"\\(?:[abfnrtv\\\"']|x[0-9a-fA-F]{2}|u(?![dD][89a-fA-F])[0-9a-fA-F]{4}|[0-3][0-7]{2})")
_BINARY = (("||",), ("&&",), ("<", "<=", ">=", ">", "==", "!=", "in"), ("+", "-"), ("*", "/", "%"))
"""Binary operators, from lowest to highest precedence."""


def cel_error(expression: str, *, check_complexity: bool = False) -> str | None:
    """Return why a gateway would reject the expression, or None. Its complexity is an estimate."""
    if len(expression) > MAX_LENGTH:
        return f"has {len(expression)} characters, at most {MAX_LENGTH} are allowed"
    try:
        _CelParser(expression, check_complexity=check_complexity).run()
    except ValueError as error:
        return str(error)
    return None


def strip_string_conversion(expression: str) -> str:
    """Strip an enclosing `string(…)`, because logged values are converted to text anyway."""
    inner = expression.strip().removeprefix("string(").removesuffix(")")
    is_wrapped = f"string({inner})" == expression.strip() and cel_error(inner) is None
    return inner if is_wrapped else expression


def _tokenize_cel(expression: str) -> list[tuple[str, str]]:
    tokens = []
    position = 0
    while position < len(expression.rstrip(_SPACE)):
        match = _TOKEN.match(expression, position)
        if match is None:
            raise ValueError(
                f"can't be read; the syntax error is at {expression[position:].strip(_SPACE)[:20]!r}"
            )
        kind = str(match.lastgroup)
        tokens.append((kind, match[kind]))
        position = match.end()
    return [*tokens, ("end", "")]


class _CelParser:
    """A recursive descent parser. Each method parses one grammar rule and returns the height of its tree."""

    def __init__(self, expression: str, *, check_complexity: bool) -> None:
        self._tokens = _tokenize_cel(expression)
        self._position = 0
        self._depth = 0
        self._check_size = check_complexity

    def run(self) -> None:
        if self._expression() > _MAX_HEIGHT and self._check_size:
            raise ValueError(f"has more than {_MAX_HEIGHT} nested operations; simplify it")
        if self._tokens[self._position][0] != "end":
            raise ValueError(f"has an unexpected {self._tokens[self._position][1]!r}")

    def _accept(self, *expected: str) -> str:
        """Consume and return the next token if it is one of `expected`, or else return ''."""
        kind, text = self._tokens[self._position]
        if kind in {"sign", "name"} and text in expected:
            self._position += 1
            return text
        return ""

    def _expect(self, expected_token: str) -> None:
        if not self._accept(expected_token):
            actual = self._tokens[self._position][1]
            raise ValueError(
                f"lacks a {expected_token!r} before {actual!r}" if actual else f"lacks a {expected_token!r}"
            )

    def _expression(self) -> int:
        self._depth += 1
        if self._depth > _MAX_DEPTH:
            raise ValueError("is nested too deep")
        height = self._binary(0)
        if self._accept("?"):
            true_branch = self._binary(0)
            self._expect(":")
            height = max(height, true_branch, self._expression()) + 1
        self._depth -= 1
        return height

    def _binary(self, precedence_level: int) -> int:
        if precedence_level == len(_BINARY):
            return self._unary()
        heights = [self._binary(precedence_level + 1)]
        while self._accept(*_BINARY[precedence_level]):
            heights.append(self._binary(precedence_level + 1))
        steps = len(heights) - 1
        return max(heights) + (min(steps, 1) if _BINARY[precedence_level][0] in {"||", "&&"} else steps)

    def _unary(self) -> int:
        sign = self._accept("!", "-")
        while sign and self._accept(sign):
            pass
        return self._members() + bool(sign)

    def _members(self) -> int:
        height = self._primary()
        while True:
            if self._accept("."):
                height = max(height, self._member()) + 1
            elif self._accept("["):
                height = max(height, self._expression()) + 1
                self._expect("]")
            else:
                return height

    def _primary(self) -> int:
        if self._accept("("):
            height = self._expression()
            self._expect(")")
            return height + 1
        if self._accept("["):
            return max(self._expression_list("]"), default=0) + 1
        kind, text = self._tokens[self._position]
        self._position += 1
        if kind == "name":
            return self._identifier(text) + 1
        if kind == "text":
            _parse_string_literal(text)
        elif kind != "number":
            raise ValueError(f"lacks a value before {text!r}" if text else "lacks a value at its end")
        return 1

    def _identifier(self, name: str) -> int:
        if name in _CONSTANTS:
            return 0
        if self._accept("("):
            return self._has_argument() if name == "has" else self._call(name, _FUNCTIONS)
        if name not in ROOTS:
            raise ValueError(f"uses the unknown attribute {name}; known: {', '.join(ROOTS)}")
        return 0

    def _member(self) -> int:
        kind, name = self._tokens[self._position]
        if kind != "name" or name in (_RESERVED | _CONSTANTS):
            raise ValueError(f"has no name after a dot; found {name!r}")
        self._position += 1
        return self._call(name, _METHODS) if self._accept("(") else 0

    def _has_argument(self) -> int:
        """Parse the argument of `has(a.b)`, which must end in a field name."""
        first = self._position
        height = self._members()
        last = self._tokens[self._position - 2 : self._position]
        if self._position - first < 3 or last[0][1] != "." or last[1][0] != "name":
            raise ValueError("has() requires a field, as in has(request.headers)")
        self._expect(")")
        return height

    def _call(self, function_name: str, argument_counts: dict[str, int]) -> int:
        if function_name not in argument_counts:
            raise ValueError(
                f"calls {function_name}(), which gateways don't support; "
                f"known: {', '.join(sorted(argument_counts))}"
            )
        first = self._position
        heights = self._expression_list(")")
        if len(heights) != argument_counts[function_name]:
            raise ValueError(
                f"calls {function_name}() with {len(heights)} arguments "
                f"instead of {argument_counts[function_name]}"
            )
        if function_name == "matches":
            *before, (kind, text) = (
                token for token in self._tokens[first : self._position] if token[1] not in "()"
            )
            if kind == "text" and (not before or before[-1][1] == ","):
                self._check_regex(_parse_string_literal(text))
        return max(heights, default=0)

    def _check_regex(self, pattern: str) -> None:
        error = re2.re2_error(pattern)
        if error is None and self._check_size and (size := re2.estimate_program_size(pattern)) > _MAX_PROGRAM:
            error = (
                f"compiles to about {size} instructions, and gateways accept {_MAX_PROGRAM}; join "
                "shorter patterns with ||, or use startsWith() and contains()"
            )
        if error:
            raise ValueError(f"has an expression in matches() that {error}")

    def _expression_list(self, closing_token: str) -> list[int]:
        heights: list[int] = []
        while not self._accept(closing_token):
            if heights:
                self._expect(",")
            heights.append(self._expression())
        return heights


def _parse_string_literal(string_literal: str) -> str:
    """Return the value of a string literal. Raw literals (`r'…'`) are not unescaped."""
    if string_literal[0] in "rR":
        return string_literal[2:-1]
    if "\\" in _ESCAPE.sub("", string_literal):
        raise ValueError(f"has an unknown escape in {string_literal}")
    return _ESCAPE.sub(lambda match: match[0].encode().decode("unicode_escape"), string_literal[1:-1])
