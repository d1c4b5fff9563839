# SPDX-License-Identifier: Apache-2.0
"""Holds the site's ACME certificates, offers them to the gateways, and says which hosts need one.

This works without etcd and without the CA. Saved certificates are offered from the first configuration on, so
a restart changes no listener.
"""

import hashlib
import os
import time
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import structlog
from msgspec.structs import replace

from gtm.model.document import DnsZone
from gtm.model.errors import ConfigError
from gtm.model.hosts.zones import ZoneIndex
from gtm.model.world import World
from gtm.settings.acme import AcmeSettings
from gtm.xds.gateway.host_certificates import HostCertificate, HostKeyPair, covers, public_hosts
from gtm.xds.resource import CLUSTER, LISTENER, ROUTE, XdsSnapshot
from gtm_agent.acme.hosts import is_opted_out, served_hosts, zone_error, zone_of
from gtm_agent.acme.schedule import Schedule, without_backoff
from gtm_agent.acme.storage import AcmeStorage, HostRecord
from gtm_agent.certificates.key_pairs import LeafCertificate, parse_key_pair, read_leaf
from gtm_agent.certificates.status import AcmeOrderState
from gtm_agent.gateways.config_merger import ConfigMerger
from gtm_agent.settings import GatewaySettings

_log = structlog.get_logger()


def _key_pair_of(record: HostRecord) -> HostKeyPair:
    """Raises ConfigError unless a gateway can serve the record's host with its certificate."""
    pems = {"tls.crt": record.chain, "tls.key": record.key}
    pair = parse_key_pair({name: b64encode(pem.encode()).decode() for name, pem in pems.items()})
    if not covers(pair.dns_names, record.host):
        raise ConfigError([f"it is not valid for {record.host}"])
    return pair


def _is_valid(leaf: LeafCertificate | None, host: str, margin_s: float = 0.0) -> bool:
    return leaf is not None and covers(leaf.dns_names, host) and time.time() + margin_s < leaf.dates.until_s


def _is_fresh(leaf: LeafCertificate | None, host: str) -> bool:
    """Return whether a certificate is valid for a host, and its renewal is not overdue."""
    return leaf is not None and _is_valid(leaf, host, leaf.dates.warning_s)


def _digest_of(ca_file: Path | None) -> str:
    """Identify the file's path and content. An order reports an unreadable file."""
    if ca_file is None:
        return ""
    digest = hashlib.sha256(os.fsencode(ca_file))
    with suppress(OSError):
        digest.update(ca_file.read_bytes())
    return digest.hexdigest()


class AcmeCertificates:
    """Call `refresh` after each new assignment, and regularly."""

    def __init__(
        self,
        settings: AcmeSettings,
        gateways: Sequence[GatewaySettings],
        state_dir: Path,
        merger: ConfigMerger,
        on_orders: Callable[[Mapping[str, AcmeOrderState]], None],
    ) -> None:
        self.settings = settings
        self.storage = AcmeStorage(state_dir)
        self._gateways = [gateway for gateway in gateways if gateway.public and not gateway.external]
        self._merger = merger
        self._on_orders = on_orders
        self.records: dict[str, HostRecord] = {}
        self._ca_file_digest = _digest_of(settings.ca_file)
        self._key_pairs: dict[str, HostKeyPair] = {}
        self._leaves: dict[str, LeafCertificate | None] = {}
        self._resources: object = None
        self._routed_hosts: list[str] = []
        self._served_hosts: frozenset[str] = frozenset()
        self._documents: object = None
        self._zones: ZoneIndex | None = None
        self.zones_to_order: dict[str, DnsZone] = {}
        """The zone of each host that needs a certificate, if it accepts the agent's challenges."""
        self.save_errors: dict[str, str] = {}
        """The hosts whose record is newer than its file."""
        for record in self.storage.load().values():
            self._restore(record)
        on_orders({})
        self.refresh()

    def _restore(self, record: HostRecord) -> None:
        if record.directory_url != self.settings.directory_url:
            # The previous CA's certificate is served until the new CA has issued one.
            record = replace(
                record, directory_url=self.settings.directory_url, schedule=Schedule(), order_url=""
            )
        try:
            self.set_record(record)
        except ConfigError as error:
            _log.error("saved_certificate_unusable", host=record.host, faults=error.faults)
            self.set_record(replace(record, chain="", key="", schedule=replace(record.schedule, issued=None)))

    def record_of(self, host: str) -> HostRecord:
        """Return the host's record. If `ca_file` has changed since its last order, it has no backoff."""
        record = self.records.get(host) or HostRecord(host=host, directory_url=self.settings.directory_url)
        if record.ca_file_digest == self._ca_file_digest:
            return record
        return replace(record, ca_file_digest=self._ca_file_digest, schedule=without_backoff(record.schedule))

    def set_record(self, record: HostRecord) -> None:
        """Raises ConfigError, and changes nothing, if the record has an unusable certificate."""
        if record.chain and record.chain != self.record_of(record.host).chain:
            self._key_pairs[record.host] = _key_pair_of(record)
            self._leaves[record.host] = read_leaf(record.chain.encode())
        self.records[record.host] = record

    def forget(self, host: str) -> None:
        del self.records[host]
        self._key_pairs.pop(host, None)
        self._leaves.pop(host, None)
        self.save_errors.pop(host, None)

    def unused_records(self) -> list[HostRecord]:
        """Return the records of hosts that the site no longer serves, once its hosts are known."""
        unused = self.records.keys() - self._served_hosts if self._resources else ()
        return [self.records[host] for host in unused]

    def set_zones(self, world: World) -> None:
        if world.documents is not self._documents:
            self._documents, self._zones = world.documents, ZoneIndex(world)

    def refresh(self) -> None:
        if self._merger.assignment is None:
            return
        self._read_hosts(self._merger.assignment)
        self._ca_file_digest = _digest_of(self.settings.ca_file)
        files = self._file_certificates()
        # The replacement of an overdue file is ordered early, so that it is ready when the file expires.
        needed = [
            host for host in sorted(self._served_hosts) if not all(_is_fresh(leaf, host) for leaf in files)
        ]
        self.zones_to_order = {}
        self._on_orders(dict(self._order_states(needed)))
        self._merger.set_host_certificates(
            tuple(
                HostCertificate(namespace="", hostname=host, key_pair=self._key_pairs[host], is_shared=True)
                for host in self._routed_hosts
                if host in self._key_pairs
                and not all(_is_valid(leaf, host) for leaf in files)
                # A gateway still forwards the clients of a service that has left the site.
                and (host in self._served_hosts or _is_fresh(self._leaves[host], host))
            )
        )

    def _read_hosts(self, assignment: XdsSnapshot) -> None:
        resources = [assignment.of(kind) for kind in (LISTENER, ROUTE, CLUSTER)]
        if resources != self._resources:
            self._routed_hosts = [host.name for host in public_hosts((), assignment)]
            self._served_hosts = served_hosts(assignment)
        self._resources = resources

    def _file_certificates(self) -> list[LeafCertificate | None]:
        """Return each gateway's `public_certificate`."""
        leaves: list[LeafCertificate | None] = [None] * len(self._gateways)
        for index, gateway in enumerate(self._gateways):
            with suppress(ConfigError):
                if gateway.public_certificate and (pair := self._merger.public_keys.key_pair(gateway.name)):
                    leaves[index] = read_leaf(pair[0])
        return leaves

    def _order_states(self, hosts: Sequence[str]) -> Iterator[tuple[str, AcmeOrderState]]:
        """Until the zones are known, every host expects a certificate, so DNS avoids a site without it."""
        for host in hosts:
            if self._zones is not None:
                zone = zone_of(host, self._zones)
                if zone is None or is_opted_out(zone):
                    continue
                if error := zone_error(zone):
                    yield host, AcmeOrderState(error=error)
                    continue
                self.zones_to_order[host] = zone
            schedule = self.record_of(host).schedule
            yield (
                host,
                AcmeOrderState(
                    error=schedule.error or self.save_errors.get(host, ""),
                    next_attempt_s=schedule.retry_s if schedule.error else 0.0,
                ),
            )
