"""Installs the chart and operates the cluster as docs/deploy/kubernetes.md describes. Start it with `run`."""

import json
import os
import re
import secrets
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.helm import backup, declaration
from verification.helm.control_plane import CORE, NAMESPACE, ControlPlane, Json, run, until
from verification.helm.pod import Host, Pod, selects
from verification.helm.web_identity import WebIdentity

CHART = "deploy/helm"
VALUES = "verification/helm/all-features.yaml"
STATEFUL_SET = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/trellis"
ZONES = ["north", "south", "east", "west"]

VALID_VALUES = [
    "replicas=3",
    "replicas=1,cluster.replicationFactor=1,existingSecret=mine,podAntiAffinity=none,podDisruptionBudget.enabled=false",
    f"zoneSource=node,listenAddress=[::],ingress.enabled=true,ingress.hosts.s3=s3.example.org,fullnameOverride={'x' * 70}",
]
INVALID_VALUES = {
    "replicas=2": "must be at least cluster.replicationFactor",
    "backup.enabled=true": "backup.existingSecret",
    "backup.enabled=true,backup.existingSecret=mine,env.TRELLIS_ADMIN_LISTEN=off": "through the admin port",
    "replicaCount=5": "replicaCount",
    "persistence.size=10GB": "persistence/size",
    "ingress.enabled=true": "requires a host",
}


class Scenario:
    """The steps run in order, and each continues with the cluster that the previous one left."""

    def __init__(self, binary: Path, work: Path) -> None:
        self.work = work
        self.host = Host(binary, work)
        self.api = ControlPlane(work)
        self.pods: dict[int, Pod] = {}
        self.objects: dict[str, str] = {}
        self.api.create("/api/v1/namespaces", NAMESPACE, {"pod-security.kubernetes.io/enforce": "restricted"})
        for zone in ZONES:
            self.api.create("/api/v1/nodes", f"node-{zone}", {"topology.kubernetes.io/zone": zone})
        # This stands in for the Prometheus Operator's definition, and does not validate the fields.
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        self.api.create(
            "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
            "servicemonitors.monitoring.coreos.com",
            spec={
                "group": "monitoring.coreos.com",
                "scope": "Namespaced",
                "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
            },
        )
        self.api.get("/apis/monitoring.coreos.com/v1")

    def helm(self, *settings: str) -> None:
        run("helm", "upgrade", "--install", "trellis", CHART, "--values", VALUES, *(f"--set={s}" for s in settings))

    def create(self, index: int, address: int) -> Pod:
        self.pods[index] = Pod(self.api, self.host, f"trellis-{index}", f"node-{ZONES[index]}", address)
        return self.pods[index]

    def delete_pods(self) -> None:
        while self.pods:
            assert self.pods.popitem()[1].delete() == 0, "a node did not shut down cleanly"

    def delete_volume(self, index: int) -> None:
        """Deletes the claim and then its pod, which must not be running."""
        path = f"{CORE}/persistentvolumeclaims/data-trellis-{index}"
        old = self.api.get(path)["metadata"]["uid"]
        self.api.get(f"{CORE}/pods/trellis-{index}")
        self.api.send("DELETE", path)
        self.api.send("DELETE", f"{CORE}/pods/trellis-{index}")
        until("the claim is recreated", lambda: self.api.get(path)["metadata"]["uid"] != old)

    def await_ready(self, *indexes: int) -> None:
        until(f"pods {indexes} are ready", lambda: all(self.pods[index].probe("readiness") for index in indexes))

    def trellis(self, command: str, index: int = 1) -> str:
        return self.pods[index].execute("trellis", *command.split())

    def nodes(self) -> list[Json]:
        return list(json.loads(self.trellis("node list --json")))

    def storage_zones(self) -> list[str]:
        return sorted(node["zone"] for node in self.nodes() if node["role"] == "storage")

    def s3(self, index: int, path: str, *options: str) -> str:
        pod = self.pods[index]
        return run(
            *("curl", "--disable", "--silent", "--show-error", "--fail-with-body", "--retry", "5"),
            *("--aws-sigv4", "aws:amz:garden:s3", "--header", "x-amz-content-sha256:UNSIGNED-PAYLOAD"),
            *("--user", f"{pod.variables['TRELLIS_ACCESS_KEY_ID']}:{pod.variables['TRELLIS_SECRET_ACCESS_KEY']}"),
            *options,
            f"http://{pod.address}:{pod.port('s3')}/{path}",
        )

    def check_objects(self, writer: int) -> None:
        """Writes an object, and reads all objects through every running pod."""
        path = f"photos/{len(self.objects)}"
        self.objects[path] = secrets.token_hex(50_000)
        (self.work / "upload").write_text(self.objects[path])
        self.s3(writer, path, "--upload-file", str(self.work / "upload"))
        for index in self.pods:
            for path, content in self.objects.items():
                assert self.s3(index, path) == content, f"{path} differs on pod {index}"

    def forget(self, node: str) -> None:
        """Forgets a stopped node, given its ID or host name."""

        def states() -> list[str]:
            return [other["state"] for other in self.nodes() if node in (other["id"], other["host"])]

        until("the old node is disconnected", lambda: "connected" not in states())
        self.trellis(f"node forget {node}")
        assert not states()

    def api_server_accepts_the_manifests(self) -> None:
        options = [f"--values={VALUES}", *(f"--set={values}" for values in VALID_VALUES)]
        manifests = [run("helm", "template", f"r{number}", CHART, option) for number, option in enumerate(options)]
        strictly = ["--server-side", "--dry-run=server", "--validate=strict", "--warnings-as-errors"]
        run("kubectl", "apply", *strictly, "--filename=-", stdin="".join(manifests))
        for values, message in INVALID_VALUES.items():
            command = ["helm", "template", CHART, f"--set={values}"]
            result = subprocess.run(command, capture_output=True, text=True, check=False)
            assert result.returncode != 0 and message in result.stderr, f"{values}: {result.stderr}"

    def pods_form_a_cluster_once_all_are_running(self) -> None:
        self.helm()
        first, _ = self.create(0, 10), self.create(1, 11)
        first.await_log("a new cluster needs all of its nodes; trellis-2.")
        self.create(2, 12)
        for pod in self.pods.values():
            pod.start()
        self.await_ready(0, 1, 2)
        assert self.storage_zones() == sorted(ZONES[:3])
        assert {node["capacity_bytes"] for node in self.nodes()} == {1 << 30}
        assert "<Name>backups</Name>" in self.s3(2, "")
        self.check_objects(writer=0)
        assert "$(POD_NAME), $HOME or `id`" in first.execute("cat", "/run/trellis/trellis.toml")
        for name, value in first.variables.items():
            assert "SECRET" not in name or value not in first.log.read_text(), f"{name} is in the log"
        assert "is unknown and was ignored" not in first.log.read_text()

    def ingress_monitor_and_budget_select_the_pods(self) -> None:
        def backends(service: Json, port: str) -> list[tuple[Pod, str]]:
            (target,) = (entry["targetPort"] for entry in service["spec"]["ports"] if entry["name"] == port)
            return [(pod, target) for pod in self.pods.values() if selects(service["spec"]["selector"], pod.object)]

        # The number of pods behind each host, and their response to an anonymous request, which differs for each API.
        expected = {"s3": (3, 403), "*.s3": (3, 403), "console": (1, 302), "k2v": (3, 400), "*.web": (3, 404)}
        ingress = self.api.get(f"/apis/networking.k8s.io/v1/namespaces/{NAMESPACE}/ingresses/trellis")
        for rule in ingress["spec"]["rules"]:
            backend = rule["http"]["paths"][0]["backend"]["service"]
            found = backends(self.api.get(f"{CORE}/services/{backend['name']}"), backend["port"]["name"])
            count, status = expected.pop(rule["host"].removesuffix(".example.org"))
            statuses = [pod.http(port, "/")[0] for pod, port in found]
            assert statuses == [status] * count, f"{rule['host']}: {statuses}"
        assert not expected

        monitor = self.api.get(f"/apis/monitoring.coreos.com/v1/namespaces/{NAMESPACE}/servicemonitors/trellis")["spec"]
        services = self.api.get(f"{CORE}/services")["items"]
        (service,) = (service for service in services if selects(monitor["selector"]["matchLabels"], service))
        assert service["metadata"]["labels"][monitor["jobLabel"]] == "trellis"
        (endpoint,) = monitor["endpoints"]
        scraped = [pod.http(port, endpoint["path"])[1] for pod, port in backends(service, endpoint["port"])]
        assert ["trellis_serving 1" in metrics for metrics in scraped] == [True] * 3

        budget = f"/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets/trellis"
        until("the budget requires two pods", lambda: self.api.get(budget)["status"]["desiredHealthy"] == 2)

    def backup_job_completes_and_is_recorded(self) -> None:
        backup.run_job(self.api, self.pods[2])

    def declared_key_reads_through_another_pod(self) -> None:
        secret = declaration.apply(self.pods[0])
        path, content = next(iter(self.objects.items()))
        assert self.s3(1, path, "--user", f"gallery:{secret}") == content
        denied = self.s3(1, path, "--user", f"gallery:{secret}", "--request", "DELETE", "--no-fail-with-body")
        assert "AccessDenied" in denied, denied

    def pods_reconnect_after_they_swap_addresses(self) -> None:
        ids = {node["id"] for node in self.nodes()}
        self.delete_pods()
        alone = self.create(0, 11)
        alone.start()
        assert alone.probe("liveness") and not alone.probe("readiness")
        self.create(1, 12).start()
        self.create(2, 10).start()
        self.await_ready(0, 1, 2)
        assert {node["id"] for node in self.nodes()} == ids
        self.check_objects(writer=2)

    def first_pod_with_an_empty_volume_replaces_its_predecessor(self) -> None:
        (old,) = (node["id"] for node in self.nodes() if node["zone"] == ZONES[0])
        self.delete_pods()
        self.delete_volume(0)
        # The members are unreachable, which must not be mistaken for a new installation.
        empty = self.create(0, 20)
        empty.await_log("a new cluster needs all of its nodes")
        self.create(1, 21).start()
        self.create(2, 22).start()
        empty.start()
        self.await_ready(1, 2)
        until("the pod waits for its data", lambda: "have not been restored" in empty.http("s3", "/health/ready")[1])
        assert empty.probe("liveness") and not empty.probe("readiness")
        self.check_objects(writer=1)

        def suggestion() -> re.Match[str] | None:
            status = self.pods[1].execute("sh", "-c", "trellis status || test $? -eq 3")
            return re.search(r"node replace [0-9a-f]+ [0-9a-f]+", status)

        self.trellis(until("`trellis status` suggests the replacement", suggestion)[0])
        self.trellis("layout apply --wait")
        self.await_ready(0)
        self.forget(old)
        assert self.storage_zones() == sorted(ZONES[:3])
        self.check_objects(writer=0)

    def scaling_restarts_no_pod(self) -> None:
        template, secret = self.api.get(STATEFUL_SET)["spec"]["template"], self.api.get(f"{CORE}/secrets/trellis")
        self.helm("replicas=4", "cluster.bootstrap=false")
        assert self.api.get(STATEFUL_SET)["spec"]["template"] == template
        assert self.api.get(f"{CORE}/secrets/trellis")["data"] == secret["data"]
        self.create(3, 23).start()
        self.await_ready(3)
        until("the new node is listed", lambda: any(node["host"] == "trellis-3" for node in self.nodes()))
        self.trellis("layout assign trellis-3 --zone west --capacity 1GiB")
        self.trellis("layout apply --wait")
        assert self.storage_zones() == sorted(ZONES)
        self.check_objects(writer=3)

        self.trellis("layout remove trellis-3")
        self.trellis("layout apply --wait")
        self.helm("replicas=3", "cluster.bootstrap=false")
        assert self.pods.pop(3).delete() == 0
        self.forget("trellis-3")
        self.check_objects(writer=1)

    def empty_volumes_form_no_cluster_after_bootstrap(self) -> None:
        self.delete_pods()
        for index in range(3):
            self.delete_volume(index)
        first, *_ = [self.create(index, 30 + index) for index in range(3)]
        first.await_log(
            "trellis-1.trellis-peers.storage.svc.cluster.local:3901: it only joins an existing cluster; "
            "trellis-2.trellis-peers.storage.svc.cluster.local:3901: it only joins an existing cluster"
        )
        assert first.delete() != 0, "an interrupted init container must not report success"

    def secret_outlives_the_release(self) -> None:
        secret = self.api.get(f"{CORE}/secrets/trellis")["data"]
        run("helm", "uninstall", "trellis")
        self.helm()
        assert self.api.get(f"{CORE}/secrets/trellis")["data"] == secret


def main(binary: Path, work: Path, sdk_python: Path) -> None:
    assert os.getpid() == 1, "start this test with verification/helm/run, which isolates it"
    path = os.environ["PATH"]
    os.environ.clear()
    os.environ.update(PATH=path, HOME=str(work))
    try:
        scenario = Scenario(binary, work)
        for step in [
            scenario.api_server_accepts_the_manifests,
            scenario.pods_form_a_cluster_once_all_are_running,
            scenario.ingress_monitor_and_budget_select_the_pods,
            scenario.backup_job_completes_and_is_recorded,
            scenario.declared_key_reads_through_another_pod,
            scenario.pods_reconnect_after_they_swap_addresses,
            scenario.first_pod_with_an_empty_volume_replaces_its_predecessor,
            scenario.scaling_restarts_no_pod,
            scenario.empty_volumes_form_no_cluster_after_bootstrap,
            scenario.secret_outlives_the_release,
            WebIdentity(scenario.api, binary, sdk_python).service_account_tokens_start_sessions,
        ]:
            start = time.monotonic()
            step()
            print(f"passed: {step.__name__.replace('_', ' ')} ({time.monotonic() - start:.0f} s)")
    except Exception:
        for log in sorted(work.glob("*.log")):
            print(f"--- {log.name}", *log.read_text().splitlines()[-20:], sep="\n")
        raise


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]), Path(sys.argv[3]))
