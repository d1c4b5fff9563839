# SPDX-License-Identifier: Apache-2.0
"""A long table looks the same whether gtm or Rich lays it out."""

import pytest

from gtm.cli import output


@pytest.mark.parametrize("columns", ["100", ""])
@pytest.mark.parametrize("odd_cell", ["[b]x", "", "名前", "\x1b[31m", "long " * 40])
def test_a_long_table_looks_as_rich_would_print_it(monkeypatch, columns, odd_cell):
    def print_table(console):
        table = output.make_table("service", "shares", "ttl")
        for number in range(100):
            table.add_row(f"shop/s{number}", "eu:100" if number else odd_cell, "5 s")
        console.print(table)

    monkeypatch.setenv("COLUMNS", columns)
    quick = output.render(None, output.Output.TABLE, print_table)
    monkeypatch.setattr(output, "_LONG_TABLE_ROWS", 1000)
    assert quick == output.render(None, output.Output.TABLE, print_table)
