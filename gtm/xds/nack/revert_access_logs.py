# SPDX-License-Identifier: Apache-2.0
"""Removes an access log from a listener when the gateway cannot open its file. Pure.

Only the gateway knows its file system, so this error cannot be detected before the NACK.
"""

import re
from collections.abc import Iterator, MutableSequence
from functools import lru_cache

from envoy.config.accesslog.v3.accesslog_pb2 import AccessLog
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.extensions.access_loggers.file.v3.file_pb2 import FileAccessLog
from envoy.extensions.filters.network.http_connection_manager.v3.http_connection_manager_pb2 import (
    HttpConnectionManager,
)
from envoy.extensions.filters.network.tcp_proxy.v3.tcp_proxy_pb2 import TcpProxy

from gtm.xds.resource import LISTENER, Resource, make_resource
from gtm.xds.resources.proto import pack

PART_PREFIX = "file:"
_FILE_IN_NACK = re.compile(r"(?:\(s\) |\n)[^:\n]+(?::\d+)?: unable to open file '(.+?)': ")


def log_files_in_nack(nack_message: str) -> set[str]:
    """Return the files that an Envoy NACK names, each as `file:path`."""
    return {PART_PREFIX + path for path in _FILE_IN_NACK.findall(nack_message)}


@lru_cache(maxsize=64)
def remove_log_file(listener: Resource, file_prefixed_path: str) -> Resource:
    """Return the listener without the access logs for the file, or the same object if it has none."""
    message = Listener.FromString(listener.body)
    config = FileAccessLog()
    was_removed = False
    for logs in _access_log_lists(message):
        for index in reversed(range(len(logs))):
            if logs[index].typed_config.Unpack(config) and PART_PREFIX + config.path == file_prefixed_path:
                del logs[index]
                was_removed = True
    return make_resource(LISTENER, listener.name, message) if was_removed else listener


def _access_log_lists(listener: Listener) -> Iterator[MutableSequence[AccessLog]]:
    """Yield each filter's list of access logs. The caller's changes are written back to the listener."""
    for chain in listener.filter_chains:
        for network_filter in chain.filters:
            for config in (HttpConnectionManager(), TcpProxy()):
                if network_filter.typed_config.Unpack(config):
                    yield config.access_log
                    network_filter.typed_config.CopyFrom(pack(config))
