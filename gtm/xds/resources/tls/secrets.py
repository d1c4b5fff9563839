# SPDX-License-Identifier: Apache-2.0
"""Builds SDS secrets: SPIFFE validation contexts and TLS certificates.

Each trust domain has its own bundle and no alias, so one domain's CA cannot issue another's identities. Only
agents handle private keys, and error messages never include one.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache

from envoy.config.core.v3 import config_source_pb2
from envoy.config.listener.v3 import listener_pb2
from envoy.extensions.transport_sockets.tls.v3 import (
    common_pb2,
    secret_pb2,
    tls_pb2,
    tls_spiffe_validator_config_pb2,
)
from google.protobuf import any_pb2

from gtm.xds.resource import SECRET, Resource, make_resource
from gtm.xds.resources.names import PUBLIC_CERTIFICATE, PUBLIC_SDS
from gtm.xds.resources.proto import pack, pack_into, proto_duration


def validator(
    secret_name: str, pem_by_trust_domain: Mapping[str, str], allowed_spiffe_ids: Sequence[str] = ()
) -> Resource:
    """Build a SPIFFE validation context from PEM bundles by trust domain, for the allowed IDs if given.

    Raise ValueError if a bundle is missing. Envoy accepts an empty validator and then closes every
    connection.
    """
    if not pem_by_trust_domain or not all(pem_by_trust_domain.values()):
        raise ValueError(f"validator {secret_name!r} has no trust domain, or one with an empty trust bundle")
    config = tls_spiffe_validator_config_pb2.SPIFFECertValidatorConfig()
    for domain in sorted(pem_by_trust_domain):
        config.trust_domains.add(name=domain).trust_bundle.inline_string = pem_by_trust_domain[domain]
    context = common_pb2.CertificateValidationContext()
    context.custom_validator_config.name = "envoy.tls.cert_validator.spiffe"
    pack_into(context.custom_validator_config.typed_config, config)
    for identity in sorted(allowed_spiffe_ids):
        san = context.match_typed_subject_alt_names.add(san_type=common_pb2.SubjectAltNameMatcher.URI)
        san.matcher.exact = identity
    return make_resource(SECRET, secret_name, secret_pb2.Secret(name=secret_name, validation_context=context))


def key_pair(secret_name: str, certificate_chain: bytes, private_key: bytes) -> Resource:
    secret = secret_pb2.Secret(name=secret_name)
    secret.tls_certificate.certificate_chain.inline_bytes = certificate_chain
    secret.tls_certificate.private_key.inline_bytes = private_key
    return make_resource(SECRET, secret_name, secret)


# The public listener can fetch its certificate from an external SDS server. The bootstrap holds the server's
# address, and gtm never sees the key.


SDS_FETCH_TIMEOUT_S = 5.0
"""How long Envoy waits for the secret. A starting Envoy opens no listener during this time."""


def use_external_sds(public_listener: listener_pb2.Listener, secret_name: str) -> None:
    """Make the public listener fetch `secret_name` from the external SDS server instead of the agent."""
    for chain in public_listener.filter_chains:
        context = tls_pb2.DownstreamTlsContext()
        if chain.transport_socket.typed_config.Unpack(context):
            for secret in context.common_tls_context.tls_certificate_sds_secret_configs:
                if secret.name == PUBLIC_CERTIFICATE:
                    secret.CopyFrom(_external_sds_config(secret_name))
            chain.transport_socket.typed_config.CopyFrom(pack(context))


def is_external_sds_secret(secret: secret_pb2.SdsSecretConfig) -> bool:
    """Return whether a secret comes from the external SDS server, and so is in no snapshot."""
    servers = secret.sds_config.api_config_source.grpc_services
    return any(server.envoy_grpc.cluster_name == PUBLIC_SDS for server in servers)


def _external_sds_config(secret_name: str) -> secret_pb2.SdsSecretConfig:
    version = config_source_pb2.ApiVersion.V3
    server = config_source_pb2.ApiConfigSource(
        api_type=config_source_pb2.ApiConfigSource.GRPC, transport_api_version=version
    )
    server.grpc_services.add().envoy_grpc.cluster_name = PUBLIC_SDS
    source = config_source_pb2.ConfigSource(
        api_config_source=server,
        resource_api_version=version,
        initial_fetch_timeout=proto_duration(SDS_FETCH_TIMEOUT_S),
    )
    return secret_pb2.SdsSecretConfig(name=secret_name, sds_config=source)


def tls_secrets(socket_config: any_pb2.Any) -> tuple[str, ...]:
    return _secret_names_in(socket_config.type_url, socket_config.value)


@lru_cache(maxsize=1 << 12)
def _secret_names_in(type_url: str, serialised_tls_context: bytes) -> tuple[str, ...]:
    """Return a transport socket's secret names. Cached, because a peer's services share its socket."""
    names: list[str] = []
    for context_type in (tls_pb2.UpstreamTlsContext, tls_pb2.DownstreamTlsContext):
        if type_url.endswith(f"/{context_type.DESCRIPTOR.full_name}"):
            common = context_type.FromString(serialised_tls_context).common_tls_context
            pairs = common.tls_certificate_sds_secret_configs
            names += [pair.name for pair in pairs if not is_external_sds_secret(pair)]
            if common.HasField("validation_context_sds_secret_config"):
                names.append(common.validation_context_sds_secret_config.name)
            if name := common.combined_validation_context.validation_context_sds_secret_config.name:
                names.append(name)
    return tuple(names)
