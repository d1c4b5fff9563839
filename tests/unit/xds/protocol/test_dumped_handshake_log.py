# SPDX-License-Identifier: Apache-2.0
"""The handshake log that the xDS stream adds to a listener is no difference in `gtm xds config`."""

import pytest
from envoy.config.listener.v3.listener_pb2 import Listener
from google.protobuf.json_format import MessageToDict

from gtm.xds.resource import LISTENER, make_resource
from gtm.xds.server._handshake_log import _with_log
from gtm.xds.server.config_dump import SYNCED, XdsResourceSyncStatus, describe_difference, parse_config_dump


def ingress(chain, logs):
    listener = Listener(name="ingress", filter_chains=[{"name": chain}], access_log=logs)
    return make_resource(LISTENER, "ingress", listener)


@pytest.mark.parametrize("logs", [[], [{"name": "own"}]])
@pytest.mark.parametrize(
    ("version_of", "content_of", "differs"),
    [("new", "new", False), ("old", "new", False), ("old", "old", True)],
    ids=["current", "updated in place", "outdated"],
)
def test_listener_with_the_log_differs_only_if_it_is_outdated(version_of, content_of, differs, logs):
    sent = ingress("new", logs)
    loaded = Listener.FromString(_with_log(ingress(content_of, logs)).body)
    state = {
        "version_info": _with_log(ingress(version_of, logs)).version,
        "listener": MessageToDict(loaded, preserving_proto_field_name=True),
    }
    dump = parse_config_dump(
        {"configs": [{"dynamic_listeners": [{"name": "ingress", "active_state": state}]}]}
    )
    status = XdsResourceSyncStatus(
        type_url=LISTENER,
        name="ingress",
        sync_state=SYNCED,
        sent_version=sent.version,
        latest_version=sent.version,
        sent_body=sent.body,
    )
    assert bool(describe_difference(status, dump[LISTENER, "ingress"])) is differs
