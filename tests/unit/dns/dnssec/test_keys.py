# SPDX-License-Identifier: Apache-2.0
"""Key files in BIND's format, key timing, and rollovers that never break validation."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from gtm.dns.dnssec.key_dir import KeyDirectory, write_keys
from gtm.dns.dnssec.key_rollover import (
    STAGES,
    RolloverDelays,
    RolloverStage,
    confirm_parent_ds,
    initial_key_times,
    rollover_state,
    start_rollover,
)
from gtm.dns.dnssec.key_timing import (
    KeyPhase,
    KeyTimes,
    ZoneKey,
    ZonePublicKeySets,
    key_expiry_warning,
    key_sets,
    next_change,
    phase_of,
    signing_ends_at,
)
from gtm.dns.dnssec.keyfile import ZoneKeyPair, generate_key_pair, private_file_text, read_pair, with_times
from gtm.dns.dnssec.records import Algorithm, ds_rdata, key_tag
from gtm.dns.dnssec.signer_loader import SignerLoader
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from gtm.model.errors import ConfigError
from tests.architecture.tree import ROOT
from tests.support.dnssec import NOW, active_pair, signed

HOUR, DAY = 3600, 86400
WAITS = RolloverDelays()

BIND_KEY = """\
Private-key-format: v1.3
Algorithm: 13 (ECDSAP256SHA256)
PrivateKey: GU6SnQ/Ou+xC5RumuIUIuJZteXT2z0O/ok1s38Et6mQ=
Created: 20260101000000
Publish: 20260101000000
Activate: 20260102000000
SyncPublish: 20260103000000
"""


def test_rfc_6605s_key_is_read_and_has_its_tag_and_ds() -> None:
    """The example of RFC 6605 section 6.1, in BIND's file format."""
    pair = read_pair("Kexample.net.+013+55648", BIND_KEY)
    assert pair.key.is_ksk
    assert key_tag(pair.key.dnskey) == pair.key.tag == 55648
    assert ds_rdata(b"\7example\3net\0", pair.key.dnskey).hex() == (
        "d9600d02b4c8c1fe2e7477127b27115656ad6256f424625bf5c1e2770ce6d6e37df61d17"
    )  # fmt: skip
    assert pair.key.times.activate == 1767312000
    assert read_pair(pair.stem.replace("+", "_"), private_file_text(pair)) == pair


def test_a_key_without_times_is_active() -> None:
    text = "".join(line + "\n" for line in BIND_KEY.splitlines()[:4])
    assert phase_of(read_pair("Kexample.net.+013+55648", text).key, NOW * 2) is KeyPhase.ACTIVE


@pytest.mark.parametrize(
    ("stem", "text", "told"),
    [
        ("Kexample.net.+013+55648", BIND_KEY.replace("GU6S", "AAAA"), "key tag does not match"),
        ("Kexample.net.+013+55648", BIND_KEY.replace("GU6S", "%%"), "invalid private key"),
        ("Kexample.net.+008+55648", BIND_KEY.replace("13 (", "8 ("), "unsupported algorithm"),
        ("Kexample.net+55648", BIND_KEY, "isn't named"),
        ("Kexample.net.+013+55648", "", "unsupported algorithm"),
        ("Kexample.net.+013+55648", BIND_KEY + "Delete:\n", "invalid private key or timestamp"),
        ("Kexample..net.+013+55648", BIND_KEY, "invalid zone name"),
    ],
)
def test_an_invalid_key_file_is_rejected_without_showing_the_key(stem: str, text: str, told: str) -> None:
    with pytest.raises(ConfigError, match=told) as caught:
        read_pair(stem, text)
    assert "xC5RumuIUIuJZ" not in str(caught.value)


def test_a_key_directory_keeps_loaded_keys_and_reports_unreadable_files(tmp_path: Path) -> None:
    pairs = [active_pair("a.test"), active_pair("a.test", algorithm=Algorithm.ED25519, is_entry_point=False)]
    write_keys(tmp_path, pairs, HOUR)
    assert sorted(path.stat().st_mode & 0o777 for path in tmp_path.iterdir()) == [0o600] * 2 + [0o644] * 2
    folder = KeyDirectory(tmp_path)
    assert {pair.key for pair in folder.read().key_pairs} == {pair.key for pair in pairs}
    assert not folder.read().errors
    private = tmp_path / f"{pairs[0].stem}.private"
    private.chmod(0o644)
    private.write_text(private.read_text())
    assert "is too permissive" in folder.read().errors[0]
    private.unlink()
    (tmp_path / f"{pairs[1].stem}.private").write_text("damaged")
    found = folder.read()
    assert len(found.key_pairs) == 2
    assert [key.tag for key in found.keys_with_deleted_files] == [pairs[0].key.tag]
    assert "unsupported algorithm" in found.errors[0]


def apply(keys: Sequence[ZoneKey], changes: Mapping[ZoneKey, KeyTimes]) -> list[ZoneKey]:
    return [replace(key, times=changes.get(key, key.times)) for key in keys]


def first_keys(*entries: bool) -> list[ZoneKey]:
    made = NOW - 30 * DAY
    return [
        generate_key_pair(
            "a.test", Algorithm.ECDSAP256SHA256, initial_key_times(made, WAITS, is_ksk=entry), is_ksk=entry
        ).key
        for entry in entries
    ]


def successor(times: KeyTimes, *, entry: bool, algorithm: Algorithm = Algorithm.ECDSAP256SHA256) -> ZoneKey:
    return generate_key_pair("a.test", algorithm, times, is_ksk=entry).key


def states(keys: Sequence[ZoneKey], since: int, until: int) -> Iterator[tuple[int, ZonePublicKeySets]]:
    """The published sets whenever they change."""
    at: int | None = since
    while at is not None and at <= until:
        yield at, key_sets(keys, at)
        at = next_change(keys, at)


def always_validates(
    history: Sequence[tuple[int, ZonePublicKeySets]], ds: Sequence[tuple[int, bytes]]
) -> None:
    """Assert that every combination of cached records, up to their TTLs, validates.

    `ds` lists each DS record of the parent with the time from which it is served.
    """
    for at, now in history:
        cached_sets = [sets for when, sets in _within(history, at, HOUR)]
        cached_data = [sets for when, sets in _within(history, at, DAY)]
        for sets in cached_sets:
            for served in (now, *cached_data):
                tags = {key.dnskey for key in served.active_public_keys if key.data}
                assert tags & set(sets.dnskey_rdatas), f"{at}: no key for signatures in the DNSKEY set"
            for _, trusted in _within(ds, at, DAY):
                entries = {
                    ds_rdata(b"\1a\4test\0", key.dnskey) for key in sets.active_public_keys if key.entry
                }
                assert trusted in entries, f"{at}: the DS leads to no signature of the DNSKEY set"


def _within[Item](history: Sequence[tuple[int, Item]], at: int, ttl: int) -> list[tuple[int, Item]]:
    """Return the entries that were served at `at` or during the `ttl` seconds before it."""
    ends = [when for when, _ in history[1:]] + [1 << 60]
    return [entry for entry, end in zip(history, ends, strict=True) if entry[0] <= at and end > at - ttl]


def test_a_zone_key_is_published_before_it_signs() -> None:
    keys = first_keys(True, False)
    times, changes = start_rollover(keys, NOW, WAITS, is_ksk=False)
    new = successor(times, entry=False)
    keys = [*apply(keys, changes), new]
    history = list(states(keys, NOW - 20 * DAY, NOW + 20 * DAY))
    always_validates(history, [(0, keys[0].ds)])
    assert [len(sets.dnskey_rdatas) for _, sets in history] == [2, 3, 3, 2]
    assert [sum(key.data for key in sets.active_public_keys) for _, sets in history] == [1] * 4
    assert history[-1][1].dnskey_rdatas[1] == new.dnskey
    seen = [rollover_state(keys, at, is_ksk=False).stage for at, _ in history]
    assert seen == [
        RolloverStage.SPREADING,
        RolloverStage.SPREADING,
        RolloverStage.SETTLING,
        RolloverStage.NONE,
    ]


@pytest.mark.parametrize(
    ("entries", "algorithm"),
    [
        ((True,), Algorithm.ECDSAP256SHA256),
        ((True,), Algorithm.ED25519),
        ((True, False), Algorithm.ECDSAP256SHA256),
    ],
)
@pytest.mark.parametrize("slow", [0, 40 * DAY])
def test_a_ksk_rollover_waits_for_the_parents_ds_however_long_it_takes(
    entries: tuple[bool, ...], algorithm: Algorithm, slow: int
) -> None:
    keys = first_keys(*entries)
    old = keys[0]
    times, changes = start_rollover(keys, NOW, WAITS, is_ksk=True)
    new = successor(times, entry=True, algorithm=algorithm)
    keys = [*apply(keys, changes), new]
    offered = rollover_state(keys, NOW, is_ksk=True).stage_ends_at
    assert offered is not None
    assert not confirm_parent_ds(keys, NOW, WAITS, [frozenset([new.ds])]), "too early"
    assert rollover_state(keys, offered, is_ksk=True).stage is RolloverStage.OFFERED
    assert key_sets(keys, offered).cds_rdatas == (new.ds,)
    swapped = offered + slow
    for seen in ([], [frozenset([old.ds])], [frozenset([new.ds]), frozenset([old.ds])]):
        assert not confirm_parent_ds(keys, swapped, WAITS, seen)
    changes = confirm_parent_ds(keys, swapped, WAITS, [frozenset([new.ds, old.ds]), frozenset([new.ds])])
    keys = apply(keys, changes)
    assert rollover_state(keys, swapped, is_ksk=True).stage is RolloverStage.SETTLING
    history = list(states(keys, NOW - 20 * DAY, NOW + 90 * DAY))
    always_validates(history, [(0, old.ds), (swapped, new.ds)])
    assert history[-1][1].dnskey_rdatas[0] == new.dnskey
    assert old.dnskey not in history[-1][1].dnskey_rdatas


def test_the_dnssec_guide_lists_every_rollover_stage() -> None:
    text = (ROOT / "docs/dns/dnssec.md").read_text(encoding="utf-8")
    for row in STAGES.values():
        assert f"| {row.exit_condition} | {row.effect} |" in text


def test_a_rollover_can_finish_from_every_stage() -> None:
    for entry, stage in STAGES:
        for _ in STAGES:
            stage = STAGES[entry, stage].next_stage if stage is not RolloverStage.NONE else stage
        assert stage is RolloverStage.NONE


def test_a_rollover_is_rejected_during_another_rollover_or_without_a_key() -> None:
    keys = first_keys(True)
    times, changes = start_rollover(keys, NOW, WAITS, is_ksk=True)
    with pytest.raises(ConfigError, match="under way and waits for the old DNSKEY RRset"):
        start_rollover([*apply(keys, changes), successor(times, entry=True)], NOW, WAITS, is_ksk=True)
    with pytest.raises(ConfigError, match="no key to replace"):
        start_rollover([], NOW, WAITS, is_ksk=False)


def test_a_zone_with_a_single_key_can_add_a_separate_zsk() -> None:
    keys = first_keys(True)
    times, changes = start_rollover(keys, NOW, WAITS, is_ksk=False)
    assert not changes
    keys.append(successor(times, entry=False))
    history = list(states(keys, NOW - 20 * DAY, NOW + 20 * DAY))
    always_validates(history, [(0, keys[0].ds)])
    assert [key.tag for key in history[-1][1].active_public_keys if key.data] == [keys[1].tag]


def test_an_expired_key_can_be_rolled_over() -> None:
    key = first_keys(True)[0]
    ended = replace(key, times=replace(key.times, inactive=NOW - 9 * DAY, delete=NOW - 8 * DAY))
    times, changes = start_rollover([ended], NOW, WAITS, is_ksk=True)
    keys = [*apply([ended], changes), successor(times, entry=True)]
    history = [(NOW - DAY, key_sets([ended], NOW - DAY)), *states(keys, NOW, NOW + 90 * DAY)]
    always_validates(history, [(0, ended.ds)])
    assert rollover_state(keys, NOW + 90 * DAY, is_ksk=True).stage is RolloverStage.OFFERED


def test_expiring_keys_cause_an_early_warning_and_keep_signing() -> None:
    key = first_keys(True)[0]
    key = replace(key, times=replace(key.times, inactive=NOW + 30 * DAY, delete=NOW + 31 * DAY))
    assert signing_ends_at([key], NOW) == NOW + 30 * DAY
    assert not key_expiry_warning("a.test", [key], NOW)
    assert "its keys expire at" in key_expiry_warning("a.test", [key], NOW + 17 * DAY)
    assert "still sign" in key_expiry_warning("a.test", [key], NOW + 60 * DAY)
    assert "this node has no key" in key_expiry_warning("a.test", [], NOW)
    late = key_sets([key], NOW + 60 * DAY)
    assert late.dnskey_rdatas == (key.dnskey,)
    assert (late.active_public_keys[0].entry, late.active_public_keys[0].data) == (True, True)


def test_keys_of_two_algorithms_both_sign_everything() -> None:
    pairs: list[ZoneKeyPair] = [active_pair("a.test"), active_pair("a.test", algorithm=Algorithm.ED25519)]
    sets = key_sets([with_times(pair, pair.key.times).key for pair in pairs], NOW)
    assert [(key.entry, key.data) for key in sets.active_public_keys] == [(True, True)] * 2


def test_a_workers_signer_is_renewed_hourly_and_when_a_key_file_appears(tmp_path: Path) -> None:
    first, second = active_pair("a.test"), active_pair("b.test")
    zones = [
        parse_zone("@ 60 SOA ns h 1 2 3 4 5\n@ 60 NS ns\nns 60 A 192.0.2.1\n", name)
        for name in ("a.test", "b.test")
    ]
    write_keys(tmp_path, [first], HOUR)
    hands = SignerLoader(tmp_path, 0)
    assert hands.signer(compile_table(zones), NOW) is None, "an unsigned table needs none"
    table = compile_table(signed(zones, [first, second]))
    found = hands.signer(table, NOW)
    assert found is not None
    assert hands.error == f"this node has no private key for b.test. {second.key.tag}"
    assert hands.signer(table, NOW + 60) is found, "nothing is new"
    write_keys(tmp_path, [second], HOUR)
    complete = hands.signer(table, NOW + 60)
    assert complete is not found
    assert not hands.error
    (tmp_path / f"{first.stem}.private").unlink()
    later = hands.signer(table, NOW + HOUR)
    assert later is not None
    assert later.step_start == found.step_start + HOUR
    assert not hands.error, "what was read once stays"


@pytest.mark.parametrize("behind_s", [HOUR, 400 * DAY])
def test_a_clock_before_the_keys_creation_still_signs(tmp_path, behind_s):
    times = initial_key_times(NOW, WAITS, is_ksk=True)
    pair = generate_key_pair("example.net", Algorithm.ECDSAP256SHA256, times, is_ksk=True)
    write_keys(tmp_path, [pair], HOUR)
    clock = NOW - behind_s
    assert key_sets([pair.key], clock) == key_sets([pair.key], NOW)
    assert "clock" in key_expiry_warning("example.net", [pair.key], clock)
    assert signing_ends_at([pair.key], clock) is None
    zone = parse_zone("@ 60 SOA ns admin 1 60 60 60 60\n@ 60 NS ns.example.org.\n", "example.net")
    table = compile_table(signed([zone], [pair], clock), None)
    signer = SignerLoader(tmp_path, 0).signer(table, clock)
    (rrsig,) = signer.sign(table.soas[zone.key], zone.key, table.zones[zone.key].signing).rdatas
    expiration, inception = int.from_bytes(rrsig[8:12]), int.from_bytes(rrsig[12:16])
    assert inception <= clock < NOW + DAY < expiration, "valid whichever clock is wrong"


def test_a_key_that_is_scheduled_for_later_is_not_called_expired():
    key = replace(active_pair("example.net").key, times=KeyTimes(publish=NOW + DAY, activate=NOW + DAY))
    assert "served unsigned" in key_expiry_warning("example.net", [key], NOW)
