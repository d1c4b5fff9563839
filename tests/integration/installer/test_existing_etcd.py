# SPDX-License-Identifier: Apache-2.0
"""An install with a real etcd that has its own CA. The test runs the Jobs with the files of their pods."""

import asyncio
import base64
import re
import sys

import pytest
import yaml

from gtm.identity.ca.operations import init_trust_domain
from gtm.installer.cluster import cluster_clients
from gtm.installer.etcd_users import remove_agent_job
from gtm.installer.fleet_file import load_fleet_file
from gtm.installer.releases import MANAGER, read_release
from gtm.runtime.files.atomic import replace_file
from gtm.store.etcd.channel import TlsFiles
from gtm.store.protocol import Put
from tests.support.checked_servers import Ca
from tests.support.command import Command, finish, interrupt
from tests.support.etcd import EtcdCluster, EtcdTls, patient_store
from tests.support.kubernetes import needs

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]


async def test_every_client_reaches_an_etcd_with_its_own_ca(test_fleet, tmp_path):
    gtm = Command(tmp_path)
    async with EtcdCluster(tls=_create_certificates(tmp_path)) as etcd:
        await etcd.ctl("put", "/billing/invoice", "42")
        path = test_fleet.write(["eu"], etcd={"endpoints": list(etcd.endpoints), "ca": "etcd-ca.pem"})
        await _install_with_an_interruption(gtm, test_fleet, path)
        (cluster,) = cluster_clients(load_fleet_file(path))
        values = (await read_release(cluster, MANAGER)).values
        assert "PRIVATE KEY" not in values["etcd"]["ca"]

        bootstrap = (await test_fleet.objects("eu", "jobs"))["gtm-bootstrap"]
        result = await gtm(*await _job_arguments(test_fleet, bootstrap))
        assert "authentication switched on" in result.out, result.err
        workloads = await test_fleet.objects("eu", "statefulsets")
        witnesses = {"gtm-manager": "eu-gtm-manager-0", "gtm-dns": "eu-gtm-dns-0", "edge-agent": "eu"}
        assert workloads.keys() == witnesses.keys()
        for name, witness in witnesses.items():
            await _write_as(test_fleet, workloads[name], f"witnesses/{witness}/heartbeat")
        for cron_job in (await test_fleet.objects("eu", "cronjobs")).values():
            await _renew(test_fleet, cron_job["spec"]["jobTemplate"])

        result = await gtm(*await _job_arguments(test_fleet, await remove_agent_job(cluster, values, "eu")))
        assert "user agent-eu removed" in result.out, result.err
        assert await etcd.ctl("get", "/billing/invoice", "--print-value-only") == "42\n"


def _create_certificates(directory):
    ca = Ca(directory, use_rsa=True)
    server, root = ca.issue("127.0.0.1"), ca.issue("root")
    control_ca = init_trust_domain(directory / "control", "control.gtm.test")
    (directory / "etcd-ca.pem").write_text(ca.pem + root.read_text())  # The key must not reach the values.
    trusted = directory / "client-cas.pem"
    trusted.write_bytes(ca.pem.encode() + control_ca.bundle().pem())
    return EtcdTls(
        ca=trusted, server_certificate=server, server_key=server, client_certificate=root, client_key=root
    )


async def _install_with_an_interruption(gtm, test_fleet, path):
    arguments = ("fleet", "apply", f"--file={path}", f"--import-keys={path.parent}", "--no-wait")
    process = await gtm.start(*arguments)
    async for line in process.stdout:
        if b"Waiting for load balancers" in line:
            break
    result = await interrupt(process)
    assert result.code == 130, result.err
    assert "Traceback" not in result.err
    await test_fleet.assign_addresses(["eu"])
    result = await gtm(*arguments, timeout_s=300)
    assert result.code == 0, result.err


async def _mount_volumes(test_fleet, workload):
    """Write a pod's Secret and downward API volumes, and return the directory that stands for its `/`."""
    pod = workload["spec"]["template"]
    labels = pod["metadata"]["labels"]
    root = test_fleet.directory / labels["app.kubernetes.io/name"] / labels["app.kubernetes.io/component"]
    secrets = await test_fleet.objects("eu", "secrets")
    fields = {f"metadata.annotations['{key}']": text for key, text in pod["metadata"]["annotations"].items()}
    mounts = {mount["name"]: mount["mountPath"] for mount in pod["spec"]["containers"][0]["volumeMounts"]}
    for volume in pod["spec"]["volumes"]:
        directory = root / mounts[volume["name"]].lstrip("/")
        directory.mkdir(parents=True, exist_ok=True)
        for item in volume.get("downwardAPI", {}).get("items", ()):
            (directory / item["path"]).write_text(fields[item["fieldRef"]["fieldPath"]])
        if "secret" in volume:
            for name, content in secrets[volume["secret"]["secretName"]]["data"].items():
                replace_file(directory / name, base64.b64decode(content), 0o600)
    return root


async def _job_arguments(test_fleet, job):
    root = await _mount_volumes(test_fleet, job)
    arguments = job["spec"]["template"]["spec"]["containers"][0]["args"]
    assert "--etcd-ca=/etcd-ca/ca.crt" in arguments
    return [re.sub("^--(identity|etcd-ca)=", rf"\g<0>{root}", argument) for argument in arguments]


async def _write_as(test_fleet, workload, key):
    root = await _mount_volumes(test_fleet, workload)
    (text,) = (await test_fleet.objects("eu", "configmaps"))[workload["metadata"]["name"]]["data"].values()
    settings = yaml.safe_load(text)["etcd"]
    tls = TlsFiles(**{name: root / path.lstrip("/") for name, path in settings["tls"].items()})
    store = patient_store(tuple(settings["endpoints"]), tls=tls)
    try:
        await store.commit([], [Put(key, b"{}")])
    finally:
        await store.close()


async def _renew(test_fleet, job):
    arguments = [
        *await _job_arguments(test_fleet, job),
        f"--kubeconfig={test_fleet.planes['eu'].kubeconfig()}",
    ]
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "gtm.renewal", *arguments, stdin=pipe, stdout=pipe, stderr=pipe
    )
    result = await finish(process)
    assert result.code == 0, result.err
