# SPDX-License-Identifier: Apache-2.0
"""Tables reach the disk and the workers apart from their static records, and old formats keep opening.

gtm 0.9.0 wrote saved_tables/format-2.bin and the answers beside it. format-1.bin is the same table, from that
release with format 1's number and its encoding of address families.
"""

import hashlib
import json
import os
import shutil
from contextlib import contextmanager
from ipaddress import ip_address
from pathlib import Path

import dns.message
import pytest

from gtm.dns.answer import answer
from gtm.dns.answer_table.table import AnswerTableError
from gtm.dns.ipc.saved_records import RECORDS_DIRECTORY
from gtm.dns.ipc.shared_table import SharedTable, SharedTableReader
from gtm.dns.ipc.state_dir import TABLE_FILE, load_table, save_table
from gtm.dns.supervisor.address_changes import address_changes
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from tests.support.dns import CLIENT_MAP, ZONE, addresses, ask, plan, route, service

SAVED = Path(__file__).with_name("saved_tables")
OTHER = "$TTL 60\n@ SOA ns admin 1 7200 600 604800 5\n@ NS ns\nns A 192.0.2.1\n"


def estate(cluster="eu", more=""):
    zones = [parse_zone(ZONE, "example.com"), parse_zone(OTHER + more, "other.test")]
    routes = route("east", **{cluster: 100}), route("west", **{cluster: 100})
    return compile_table(zones, plan(web=service(*routes)), CLIENT_MAP)


def record_files(state_dir):
    return {path.name: path.stat().st_ino for path in (state_dir / RECORDS_DIRECTORY).iterdir()}


@contextmanager
def sharing():
    shared = SharedTable()
    try:
        yield shared
    finally:
        shared.share(None)


def answer_text(table, question):
    query = dns.message.make_query(*question.split()).to_wire()
    response = dns.message.from_wire(answer(query, ip_address("10.0.0.1"), table, transport="tcp"))
    rrsets = (*response.answer, *response.authority, *response.additional)
    return [response.rcode().name, *sorted(line for each in rrsets for line in each.to_text().splitlines())]


@pytest.mark.parametrize("version", [1, 2])
def test_a_table_of_an_old_format_keeps_its_answers_and_digest(version, tmp_path):
    expected = json.loads((SAVED / "answers.json").read_text())
    data = shutil.copy(SAVED / f"format-{version}.bin", tmp_path / TABLE_FILE).read_bytes()
    assert int.from_bytes(data[8:10]) == version
    table = load_table(tmp_path)
    save_table(tmp_path, table)
    with sharing() as shared:
        shared.share(table)
        for copy in (table, load_table(tmp_path), SharedTableReader().read(shared.fds)):
            assert {question: answer_text(copy, question) for question in expected} == expected
            assert copy.digest == hashlib.sha256(b"\0" + data[31:]).hexdigest()[:16]


def test_the_size_of_the_body_does_not_depend_on_the_static_records():
    large = estate(more="".join(f"host{number} A 192.0.2.1\n" for number in range(500)))
    assert len(large.to_bytes(with_records=False)) == len(estate().to_bytes(with_records=False))
    assert large.digest != estate().digest


@pytest.mark.parametrize("name_count", [0, 500])
def test_a_saved_table_keeps_its_digest_and_its_static_records_apart(name_count, tmp_path):
    table = estate(more="".join(f"host{number} A 192.0.2.1\n" for number in range(name_count)))
    table = table.with_challenges({b"\5other\4test\0": {b"\17_acme-challenge\5other\4test\0": (b"\1x",)}})
    save_table(tmp_path, table)
    assert load_table(tmp_path).to_bytes() == table.to_bytes()


def test_only_an_edit_writes_static_records_and_it_removes_the_old_ones(tmp_path):
    assert len(save_table(tmp_path, estate())) == 2
    files = record_files(tmp_path)
    assert save_table(tmp_path, estate("us")) == []
    assert record_files(tmp_path) == files
    assert len(save_table(tmp_path, estate("us", "new A 192.0.2.2\n"))) == 1
    assert len(record_files(tmp_path)) == 2
    assert addresses(ask(load_table(tmp_path), "new.other.test")) == ["192.0.2.2"]


@pytest.mark.parametrize(
    "damage", [Path.unlink, lambda path: path.write_bytes(path.read_bytes()[:-1] + b"?")]
)
def test_damaged_records_are_rejected_and_the_next_save_repairs_them(damage, tmp_path):
    damage(save_table(tmp_path, estate())[0])
    with pytest.raises(AnswerTableError, match="its zone in records/"):
        load_table(tmp_path)
    save_table(tmp_path, estate())
    assert load_table(tmp_path) == estate()


def test_a_failed_save_leaves_the_previous_table_and_no_new_records(tmp_path):
    save_table(tmp_path, estate())
    files = record_files(tmp_path)
    (tmp_path / "table.next").mkdir()
    with pytest.raises(IsADirectoryError):
        save_table(tmp_path, estate(more="new A 192.0.2.2\n"))
    assert (load_table(tmp_path), record_files(tmp_path)) == (estate(), files)


def test_a_worker_gets_static_records_only_when_a_zone_changes():
    reader = SharedTableReader()
    with sharing() as shared:
        shared.share(estate())
        before, inode = reader.read(shared.fds), os.fstat(shared.fds[1]).st_ino
        shared.share(estate("us"))
        after = reader.read(shared.fds, before)
        assert os.fstat(shared.fds[1]).st_ino == inode
        assert after.zones[b"\5other\4test\0"] is before.zones[b"\5other\4test\0"]
        assert addresses(ask(after, "web.shop.example.com")) == ["203.0.113.11"]
        shared.share(estate("us", "new A 192.0.2.2\n"))
        edited = reader.read(shared.fds, after)
    assert addresses(ask(edited, "new.other.test")) == ["192.0.2.2"]
    assert addresses(ask(before, "ns.other.test")) == ["192.0.2.1"]  # as a transfer in progress needs


def test_a_name_that_moves_to_a_child_zone_is_neither_removed_nor_new():
    before = compile_table([parse_zone(OTHER + "ns.sub A 192.0.2.1\nold CNAME ns\n", "other.test")])
    after = compile_table(
        [parse_zone(OTHER, "other.test"), parse_zone(OTHER + "@ A 192.0.2.2\n", "sub.other.test")]
    )
    changes = address_changes(before, after)
    assert (changes.added, changes.removed) == ({b"\3sub\5other\4test\0"}, {b"\3old\5other\4test\0": False})
    assert address_changes(estate(), before).removed[b"\3web\4shop\7example\3com\0"] is True
