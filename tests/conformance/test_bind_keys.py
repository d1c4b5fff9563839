# SPDX-License-Identifier: Apache-2.0
"""gtm reads BIND's key files, and BIND's tools read gtm's."""

import subprocess
from pathlib import Path

import pytest

from gtm.dns.dnssec.key_dir import KeyDirectory, write_keys
from gtm.dns.dnssec.key_timing import KeyPhase, phase_of
from gtm.dns.dnssec.records import Algorithm
from tests.conformance.peers import installed
from tests.support.dnssec import NOW, active_pair

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not installed("dnssec-keygen"), reason="needs BIND's tools (.ci/setup servers)"),
]


def run(program: str, *words: str | Path) -> str:
    ran = subprocess.run(
        [installed(program) or program, *words], capture_output=True, text=True, timeout=60, check=True
    )
    return ran.stdout


@pytest.mark.parametrize("algorithm", Algorithm)
@pytest.mark.parametrize("entry", [True, False])
def test_key_files_are_compatible_with_bind_in_both_directions(
    tmp_path: Path, algorithm: Algorithm, entry: bool
) -> None:
    kind = ("-f", "KSK") if entry else ()
    stem = run("dnssec-keygen", "-K", tmp_path, "-a", algorithm.name, *kind, "a.test").strip()
    (pair,) = KeyDirectory(tmp_path).read().key_pairs
    assert (pair.stem, pair.key.is_ksk, phase_of(pair.key, NOW * 2)) == (stem, entry, KeyPhase.ACTIVE)
    if entry:
        told = run("dnssec-dsfromkey", "-2", tmp_path / f"{stem}.key").split()
        assert told[-1].lower() == pair.key.ds[4:].hex()
    ours = active_pair("b.test", algorithm=algorithm, is_entry_point=entry)
    write_keys(tmp_path, [ours], 3600)
    times = run("dnssec-settime", "-u", "-p", "all", tmp_path / ours.stem)
    assert f"Activate: {ours.key.times.activate}" in times
    assert "Delete: UNSET" in times
