# SPDX-License-Identifier: Apache-2.0
"""The work that commands skip to start and exit quickly does not change their behaviour."""

import json
import os
import subprocess
import sys
from functools import partial

import pytest
import typer

from tests.support.pki import make_pki
from tests.unit.cli.test_program import LEAVES, ROOT

TRUSTED_CAS = """
import json, os, sys
from gtm.cli._startup import skip_unused_system_cas

skip_unused_system_cas(sys.argv[1:])
from aiohttp.connector import _SSL_CONTEXT_VERIFIED as context

print(json.dumps([len(context.get_ca_certs()), os.environ.get("SSL_CERT_FILE")]))
"""
CYCLE_AT_EXIT = """
from gtm.cli._startup import skip_garbage_collection_at_exit

skip_garbage_collection_at_exit()
cycle = [open("/dev/null")]
cycle.append(cycle)
"""


def trusted_cas(words, **variables):
    """Return the number of CAs in aiohttp's default context, and the SSL_CERT_FILE of child processes."""
    environment = {name: value for name, value in os.environ.items() if name != "SSL_CERT_FILE"} | variables
    command = [sys.executable, "-c", TRUSTED_CAS, *words.split()]
    return json.loads(subprocess.check_output(command, env=environment))


@pytest.mark.parametrize(
    ("words", "count"),
    [("status", 0), ("status --break-glass", 1), ("up", 1), ("serve", 1), ("drill run status", 1), ("", 1)],
)
def test_only_commands_that_talk_to_a_manager_alone_skip_the_system_cas(tmp_path, words, count):
    ca_file = str(make_pki(tmp_path).operator().bundle_path)
    assert trusted_cas(words, SSL_CERT_FILE=ca_file) == [count, ca_file]


def test_an_unset_ca_file_stays_unset():
    assert trusted_cas("status") == [0, None]


def test_development_mode_still_reports_an_unclosed_file_at_exit():
    command = [sys.executable, "-X", "dev", "-c", CYCLE_AT_EXIT]
    assert "unclosed file" in subprocess.run(command, capture_output=True, text=True, check=True).stderr


def test_every_default_that_skips_conversion_has_the_value_that_typer_gives_it():
    checked = set()
    for path, command in {(): ROOT, **LEAVES}.items():
        context = command.context_class(command)
        for parameter in command.get_params(context):
            if "process_value" in vars(parameter) and not parameter.required:
                converted = type(parameter).process_value(parameter, context, parameter.default)
                assert repr(parameter.process_value(context, parameter.default)) == repr(converted), path
                checked.add((*path, parameter.name))
    assert {("status", "api"), ("status", "output"), ("services", "namespace"), ("help",)} <= checked


def outcome(process, context, value):
    try:
        return repr(process(context, value))
    except typer.BadParameter as error:
        return error.format_message()


def test_every_value_has_the_result_or_the_error_that_typer_gives_it(tmp_path):
    texts = ["", "-", ".", "json", "JSON", " é ", "\udcff", "7", __file__, f"{tmp_path}/", f"{tmp_path}/none"]
    for path, command in LEAVES.items():
        context = command.context_class(command)
        for parameter in command.params:
            is_list = parameter.multiple or parameter.nargs == -1
            by_typer = partial(type(parameter).process_value, parameter)
            for value in [(), texts, *zip(texts)] if is_list else texts:
                expected = outcome(by_typer, context, value)
                assert outcome(parameter.process_value, context, value) == expected, (path, parameter.name)
