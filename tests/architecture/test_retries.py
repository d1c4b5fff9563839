# SPDX-License-Identifier: Apache-2.0
"""Retry delays come from gtm.runtime.retry: no other module computes a backoff or sleeps after an error."""

import ast
import re

import pytest

from tests.architecture.tree import modules

NOT_BACKOFF = {
    "gtm.routing.timing.flap_damping": "a constant",
    "gtm.dns.tools.bench": "histogram buckets",
    "gtm.xds.patches.protected_fields": "models Envoy's backoff, with a bounded exponent",
}

COUNT = re.compile(r"fail|attempt|tries|retr")
DELAY = re.compile(r"_s$|delay|pause|wait|backoff")


def is_growth(node):
    return isinstance(node, ast.Constant) and isinstance(node.value, int | float) and 1 < node.value <= 10


def is_backoff(node):
    match node:
        case (
            ast.BinOp(left=base, op=ast.Pow(), right=power)
            | ast.Call(func=ast.Name(id="pow") | ast.Attribute(attr="pow"), args=[base, power])
        ):
            return not isinstance(power, ast.Constant) and (
                is_growth(base) or COUNT.search(ast.unparse(power))
            )
        case ast.BinOp(op=ast.LShift(), right=power):
            return COUNT.search(ast.unparse(power))
        case ast.AugAssign(target=target, op=ast.Mult(), value=factor):
            return is_growth(factor) and DELAY.search(ast.unparse(target))
        case ast.Assign(targets=[target], value=ast.Call() | ast.IfExp() | ast.BinOp() as value):
            name = ast.unparse(target)
            return DELAY.search(name) and any(multiplies(part, name) for part in ast.walk(value))
        case ast.ExceptHandler():
            return any(is_fixed_pause(part) for part in ast.walk(node))
        case ast.Import() | ast.ImportFrom():
            return "tenacity" in ast.unparse(node)
    return False


def multiplies(node, name):
    if not (isinstance(node, ast.BinOp) and isinstance(node.op, ast.Mult)):
        return False
    sides = (node.left, node.right)
    return any(map(is_growth, sides)) and name in map(ast.unparse, sides)


def is_fixed_pause(node):
    if not (isinstance(node, ast.Call) and ast.unparse(node.func).endswith(".sleep")):
        return False
    return not re.search(r"\.(next|delay)_s\(", ast.unparse(node))


def test_no_module_has_its_own_backoff():
    found = [
        f"{source.name}:{node.lineno}"
        for source in modules()
        if source.module not in {"gtm.runtime.retry", *NOT_BACKOFF}
        for node in ast.walk(source.tree)
        if is_backoff(node)
    ]
    assert not found, f"use gtm.runtime.retry.Backoff in {found}"


@pytest.mark.parametrize(
    "code",
    [
        "min(5, 0.2 * 2**failures)",
        "FACTOR ** attempt",
        "math.pow(1.5, n)",
        "0.1 * (1 << attempt)",
        "delay *= 2",
        "self._next_s = min(cap_s, self._next_s * 2)",
        "try: f()\nexcept OSError: time.sleep(1)",
        "from tenacity import retry",
    ],
)
def test_each_form_of_backoff_is_detected(code):
    assert any(is_backoff(node) for node in ast.walk(ast.parse(code)))
