# SPDX-License-Identifier: Apache-2.0
"""Says which Envoy releases have the fixes that gtm's access policies depend on. Pure.

Envoy's changelogs list these fixes:

- RBAC matches each value of a repeated header (1.36.5, 1.37.1, 1.38.0).
- Path normalization resolves `/..;`, CVE-2026-73551 (1.36.10, 1.37.6, 1.38.4, 1.39.1, 1.40.0).
- It also resolves `/%2e%2e;` and `\\..;`, GHSA-9fmx-5c2x-94fw (1.37.12, 1.38.10, 1.40.3).

No release of 1.36 or 1.39 is known to have the last fix.
"""

EnvoyRelease = tuple[int, int, int]
"""An Envoy's major, minor and patch version."""

PATCHED_RELEASES: tuple[EnvoyRelease, ...] = ((1, 37, 12), (1, 38, 10), (1, 40, 3))
"""The first release with all fixes in each series, in ascending order."""


def has_access_fixes(release: EnvoyRelease) -> bool:
    return release >= PATCHED_RELEASES[-1] or any(
        release[:2] == patched[:2] and release >= patched for patched in PATCHED_RELEASES
    )


def format_release(release: EnvoyRelease) -> str:
    return ".".join(map(str, release))
