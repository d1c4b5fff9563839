# SPDX-License-Identifier: Apache-2.0
"""A public side whose key pair Envoy itself takes from somebody else's SDS server.

Pure. Owns how the listener asks for it; where the server is stands in the bootstrap. Never sees a key.
"""

from envoy.config.core.v3 import config_source_pb2
from envoy.config.listener.v3 import listener_pb2
from envoy.extensions.transport_sockets.tls.v3 import secret_pb2, tls_pb2

from gtm.xds.resources.names import PUBLIC_CERTIFICATE, PUBLIC_SDS
from gtm.xds.resources.wrap import pack, seconds

PATIENCE_S = 5.0
"""How long an Envoy waits for the secret; one that starts opens none of its sides meanwhile."""


def ask_for(public: listener_pb2.Listener, name: str) -> None:
    """Have the public listener ask for this secret wherever it asked for the agent's key pair."""
    for chain in public.filter_chains:
        context = tls_pb2.DownstreamTlsContext()
        if chain.transport_socket.typed_config.Unpack(context):
            for secret in context.common_tls_context.tls_certificate_sds_secret_configs:
                if secret.name == PUBLIC_CERTIFICATE:
                    secret.CopyFrom(_asked(name))
            chain.transport_socket.typed_config.CopyFrom(pack(context))


def is_from_outside(secret: secret_pb2.SdsSecretConfig) -> bool:
    """Whether Envoy asks the public side's SDS server for it, so that no snapshot has it."""
    servers = secret.sds_config.api_config_source.grpc_services
    return any(server.envoy_grpc.cluster_name == PUBLIC_SDS for server in servers)


def _asked(name: str) -> secret_pb2.SdsSecretConfig:
    version = config_source_pb2.ApiVersion.V3
    server = config_source_pb2.ApiConfigSource(
        api_type=config_source_pb2.ApiConfigSource.GRPC, transport_api_version=version
    )
    server.grpc_services.add().envoy_grpc.cluster_name = PUBLIC_SDS
    source = config_source_pb2.ConfigSource(
        api_config_source=server, resource_api_version=version, initial_fetch_timeout=seconds(PATIENCE_S)
    )
    return secret_pb2.SdsSecretConfig(name=name, sds_config=source)
