# SPDX-License-Identifier: Apache-2.0
"""The steps that an operator takes with an etcd that gtm does not run."""

import shlex

_INTRODUCTION = """\
gtm found no etcd member that it manages: no running lab, no /etc/gtm/etcd.env on this machine, and no
Kubernetes fleet with its own etcd.

If gtm runs on Kubernetes, run `gtm fleet use --context NAME` with the site's context, and try again.

With an etcd that you operate, take these steps.

"""
_TAKEOVER = """\
Warning: an unreachable site may still be running and serving clients. Stop it or its database before you
promote a standby. Continue only if `etcdctl endpoint health --cluster` finds no healthy member.

1. Stop the etcd member at {site}, and copy its data directory to a safe place.
2. Keep the last writes, which step 3 would discard. Run this with gtm's Python:
     python -m gtm.takeover.data_dir commit-log DATA_DIR
3. Start the member with --force-new-cluster. When it is healthy, restart it without that flag.
   If no member has data, restore a snapshot as a cluster of one with `etcdutl snapshot restore`. Or start an
   empty member, and run `gtm bootstrap etcd` and `gtm restore`.
4. Record the takeover at once, so that the fleet rejects the old etcd and stops routing to the lost sites:
     {record}
"""
_REJOIN = """\
1. Stop the etcd member at {site}, and move its data directory aside.
2. At the surviving member, run `etcdctl member add NAME --learner --peer-urls=URL`.
3. Start the member at {site} with the settings that step 2 prints.
4. At the leader, run `etcdctl member promote ID`.
5. To send traffic there again, run `gtm override clear {site} --cluster-wide`.
"""


def takeover_steps(site: str, *, keep: bool) -> str:
    site = shlex.quote(site)
    record = f"gtm takeover {site} --endpoint HOST:PORT --identity ROOT_DIR --lost SITE"
    if keep:
        return f"{_INTRODUCTION}Record your choice in the etcd at {site}:\n  {record} --keep\n"
    return _INTRODUCTION + _TAKEOVER.format(site=site, record=record)


def rejoin_steps(site: str) -> str:
    return _INTRODUCTION + _REJOIN.format(site=shlex.quote(site))
