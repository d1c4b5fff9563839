# SPDX-License-Identifier: Apache-2.0
"""Connects to etcd with the root identity, which alone may manage users and roles."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import grpc
import grpc.aio
from cryptography import x509

from gtm.cli.output import dial_address, invalid_value
from gtm.identity.ca_file import read_ca_file
from gtm.identity.sources.expiry import require_valid_etcd
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.store.etcd.channel import EtcdChannel
from gtm.store.etcd.rbac import ROOT


def is_root_identity(identity_dir: Path) -> bool:
    """etcd takes the user from the certificate's common name."""
    chain = IdentityFiles(identity_dir).load().chain_pem
    names = x509.load_pem_x509_certificate(chain).subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    return any(name.value == ROOT for name in names)


@asynccontextmanager
async def root_channel(
    endpoint: str, identity_dir: Path, etcd_ca: Path | None = None
) -> AsyncIterator[grpc.aio.Channel]:
    address = dial_address("--endpoint", endpoint)
    identity = IdentityFiles(identity_dir).load()
    with invalid_value("--etcd-ca"):
        roots = read_ca_file(etcd_ca) if etcd_ca else identity.bundle_pem
    await require_valid_etcd([address], identity.svid_path, identity.key_path)
    credentials = grpc.ssl_channel_credentials(roots, identity.key_pem, identity.chain_pem)
    async with EtcdChannel(address, credentials).channel as channel:
        yield channel
