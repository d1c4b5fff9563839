# SPDX-License-Identifier: Apache-2.0
"""Rejects a change that would expose a health check's secret to another namespace or the network. Pure.

Witnesses run every stored check, so no failover stops because of these rules.
"""

from collections.abc import Iterable, Iterator

from gtm.model.check_secrets import ForeignSecret, foreign_secrets
from gtm.model.document import Document, GlobalService, Witness
from gtm.model.ids import DocumentKey
from gtm.model.world import World
from gtm.policy.analysis.plaintext_secrets import plaintext_finding
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.multicluster.implicit_services import is_implied


def check_secret_owners(
    world: World, documents: Iterable[Document], *, is_restore: bool = False
) -> Iterator[Finding]:
    """Yield an error for each new use of a foreign secret, even if it is forced.

    A use that is stored, or that an admin restores from a backup, gets a warning instead.
    """
    wanted = list(_foreign_secrets_of(documents))
    if not wanted or _has_one_owner(world):
        return
    stored = {secret for _, _, secret in _foreign_secrets_of(world.global_services().values())}
    for service, path, secret in wanted:
        if is_restore or secret in stored:
            message = f"{secret.problem}, which keeps it only while a stored check names it"
            yield finding_on(Severity.WARNING, service, path, message, secret.fix)
        else:
            yield finding_on(Severity.ERROR, service, path, secret.problem, secret.fix)


def check_plaintext_secrets(world: World, documents: Iterable[Document]) -> Iterator[Finding]:
    """Yield an error for each check without a `protocol` that starts to send a secret in plaintext."""
    for service in documents:
        if not isinstance(service, GlobalService):
            continue
        stored = world.documents.get(service.key)
        stored_checks = stored.spec.checks.values() if isinstance(stored, GlobalService) else ()
        already_sent = {file_name for check in stored_checks for file_name in check.plaintext_secret_files}
        for name, check in service.spec.checks.items():
            if check.leaks_by_default and not already_sent.issuperset(check.plaintext_secret_files):
                yield plaintext_finding(Severity.ERROR, service, name, check)


def _foreign_secrets_of(documents: Iterable[Document]) -> Iterator[tuple[GlobalService, str, ForeignSecret]]:
    for document in documents:
        if isinstance(document, GlobalService):
            for name, check in document.spec.checks.items():
                for secret in foreign_secrets(document.service.namespace, check):
                    yield document, f"spec.{document.spec.check_path(name)}.headers", secret


def _has_one_owner(world: World) -> bool:
    """Return whether this is the state of `gtm up`, which alone has an implicit Witness."""
    witnesses = (world.documents[DocumentKey(Witness.__name__, "", name)] for name in world.planners())
    return any(map(is_implied, witnesses))
