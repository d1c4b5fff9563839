# SPDX-License-Identifier: Apache-2.0
"""Page sizes follow the size of the values."""

import pytest

from gtm.store.etcd.pagination import PAGE_BYTES, PageSize


@pytest.mark.parametrize(("value_bytes", "keys"), [(100, 1000), (PAGE_BYTES // 10, 10), (2 * PAGE_BYTES, 1)])
def test_pages_settle_at_the_byte_limit(value_bytes, keys) -> None:
    size = PageSize()
    for _ in range(4):
        size.received([value_bytes] * size.key_count)
    assert size.key_count == keys


def test_pages_stay_small_until_the_keys_of_a_late_page_are_read() -> None:
    size = PageSize()
    size.key_count = 1000
    size.timed_out(is_member_healthy=True)
    read = 0
    while read < 1000:
        assert size.key_count == 62
        read += size.key_count
        size.received([100] * size.key_count)
    assert size.key_count > 62
