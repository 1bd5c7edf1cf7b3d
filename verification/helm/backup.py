"""Runs the commands of the chart's CronJob, with its variables, user and volumes, in the network of a pod."""

import json
import subprocess

from verification.harness import Process

from .control_plane import CORE, NAMESPACE, ControlPlane, Json, until
from .pod import BIN, Pod, expand, selects

OFFSITE = "10.1.0.1:3900"
PROFILES = """
[profile cluster]
endpoint_url = http://{address}:3900
region = garden
aws_access_key_id = {TRELLIS_ACCESS_KEY_ID}
aws_secret_access_key = {TRELLIS_SECRET_ACCESS_KEY}
[profile offsite]
endpoint_url = http://{offsite}
aws_access_key_id = offsite
aws_secret_access_key = offsite-secret
"""


def run_job(api: ControlPlane, pod: Pod) -> None:
    job = api.get(f"/apis/batch/v1/namespaces/{NAMESPACE}/cronjobs/trellis-backup")
    template: Json = job["spec"]["jobTemplate"]["spec"]["template"]
    for service in api.get(f"{CORE}/services")["items"]:
        assert not selects(service["spec"]["selector"], template), "a Service selects the pods of the backup"
    containers, work = template["spec"]["initContainers"] + template["spec"]["containers"], pod.host.work
    for volume in ("profiles", "scratch"):
        pod.volumes[f"backup-{volume}"] = work / volume
        (work / volume).mkdir()
    for mount in (mount for container in containers for mount in container["volumeMounts"]):
        mount["name"] = f"backup-{mount['name']}"
    (work / "profiles/config").write_text(PROFILES.format(address=pod.address, offsite=OFFSITE, **pod.variables))
    pod.host.records[f"trellis-peers.{NAMESPACE}.svc.cluster.local"] = pod.address
    pod.host.write_hosts()

    command = [
        str(BIN / "trellis"),
        "dev",
        "--partitions=4",
        f"--data={work}/offsite",
        f"--s3={OFFSITE}",
        "--admin=off",
    ]
    first_key = {"TRELLIS_ACCESS_KEY_ID": "offsite", "TRELLIS_SECRET_ACCESS_KEY": "offsite-secret"}
    first_key["TRELLIS_BUCKETS"] = "backups"
    with Process(command, work / "offsite.log", first_key):
        until("the destination serves", (work / "offsite/endpoints.txt").exists)
        init = [str(BIN / "trellis"), "backup", "init", "offsite/backups", f"--key-file={work}/profiles/key"]
        subprocess.run(init, env={"AWS_CONFIG_FILE": f"{work}/profiles/config"}, check=True)
        # The default mode of the files of a Secret.
        (work / "profiles/key").chmod(0o644)
        for container in containers:
            variables = pod.environment(container)
            arguments = [expand(argument, variables) for argument in container["command"]]
            subprocess.run(pod.command(container, arguments, variables), check=True)
    (record,) = json.loads(pod.execute("trellis", "backup", "list", "--json"))
    assert record["complete_as_of_ms"], record
    assert 'trellis_backup_completed{backup="snapshots"} 1' in pod.http("metrics", "/metrics")[1]
