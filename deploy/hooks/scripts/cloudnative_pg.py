# SPDX-License-Identifier: Apache-2.0
"""Hooks for two CloudNativePG Clusters in a distributed topology, where each is the other's source."""

import base64
import json

import hook
import kubernetes_api
import replication
from hook import HookError, UnavailableError, log, setting, wait_for
from replication import query


def _cluster(patch: dict | None = None) -> dict:
    return kubernetes_api.request("postgresql.cnpg.io/v1", f"clusters/{setting('CNPG_CLUSTER')}", patch=patch)


def _status() -> dict:
    return _cluster().get("status", {})


def _read_topology() -> dict[str, str]:
    wait_for("the API server", _cluster)
    replica = _cluster()["spec"].get("replica", {})
    replica["self"] = replica.get("self") or setting("CNPG_CLUSTER")
    if not replica.get("primary") or replica["source"] == replica["self"]:
        raise HookError("the Cluster needs spec.replica.primary, and the other site as spec.replica.source")
    return replica


def _set_primary(name: str, token: str | None) -> None:
    # One write sets both: a primary without the token is promoted at once, and a replica may have none.
    patch = {"spec": {"replica": {"primary": name, "promotionToken": token}}}
    wait_for(f"CloudNativePG to accept {name} as the primary", lambda: _cluster(patch))


def check() -> None:
    replication.check()
    replica = _read_topology()
    if replica["primary"] == replica["self"]:
        raise HookError("spec.replica.primary names this Cluster, so CloudNativePG is about to promote it")
    if "minApplyDelay" in replica:
        raise HookError("CloudNativePG accepts no promotion token with spec.replica.minApplyDelay. Remove it")


def demote() -> None:
    replication.require_site("GTM_FROM")
    replica = _read_topology()
    if replica["primary"] == replica["self"]:
        wait_for("CloudNativePG to clear any earlier token", lambda: not _status().get("demotionToken"))
        _set_primary(replica["source"], None)
    wait_for("the demotion token", lambda: _status().get("demotionToken"))
    log(f"gtm-output: {_status()['demotionToken']}")


def _verify_final_position(token: str) -> None:
    """CloudNativePG verifies it too, but would keep waiting, and could promote after the run was aborted."""
    try:
        content = json.loads(base64.b64decode(token))
        system_id, lsn = content["databaseSystemIdentifier"], content["latestCheckpointREDOLocation"]
    except (ValueError, KeyError, TypeError):
        raise HookError(
            "the demote hook's output is not a token. Install the same hooks at both sites"
        ) from None
    wait_for("the local server", lambda: query("select 1"))
    replication.require_same_database(system_id)
    replication.wait_for_replay_past(lsn)


def _is_promotion_complete() -> bool:
    # A promotion changes archive_mode, so CloudNativePG restarts the server. Clients that connected earlier
    # would delay that restart by smartShutdownTimeout, during which no new client could connect.
    status = _status()
    try:
        is_promoted = not replication.is_standby()
        needs_restart = query("show archive_mode") == "always"
    except UnavailableError as error:
        raise UnavailableError(f"{error} ({_describe(status)})") from None
    if is_promoted and (not needs_restart or status.get("phase") == "Waiting for user action"):
        return True
    raise UnavailableError(_describe(status))


def _describe(status: dict) -> str:
    return f"the Cluster's phase is {status.get('phase')!r} {status.get('phaseReason', '')}".strip()


def promote() -> None:
    replication.require_site("GTM_TO")
    token = None if hook.is_fenced() else hook.demote_output()
    replica = _read_topology()
    if token and replica["primary"] != replica["self"]:
        _verify_final_position(token)
    elif token and replica.get("promotionToken") != token:
        raise HookError("this Cluster was promoted without the old primary's token, so it may lack commits")
    elif not token and replica["primary"] != replica["self"]:
        wait_for("the local server", lambda: query("select 1"))
        replication.require_no_new_writes()
    _set_primary(replica["self"], token)
    wait_for("CloudNativePG to promote and restart the server", _is_promotion_complete)
    replication.wait_for_write()


if __name__ == "__main__":
    hook.run_command(replication.heartbeat, check, demote, promote)
