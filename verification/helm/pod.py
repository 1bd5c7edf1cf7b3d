"""Runs the containers of a Pod as plain processes, in place of the kubelet, a container runtime and cluster DNS."""

import base64
import http.client
import re
import shutil
import tempfile
from pathlib import Path

from verification.harness import Process

from .control_plane import CORE, NAMESPACE, TIMEOUT_S, ControlPlane, Json, run, until

BRIDGE = "pods"
BIN = Path("/run/bin")
CONTAINER = Path(__file__).resolve().with_name("container")


class Host:
    """What all pods share: the binary, the network, DNS records and persistent volumes."""

    def __init__(self, binary: Path, work: Path) -> None:
        self.work = work
        self.records: dict[str, str] = {}
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run")
        run("mount", "-t", "tmpfs", "tmpfs", "/dev/shm")
        BIN.mkdir()
        shutil.copy(binary, BIN / "trellis")
        self.write_hosts()
        run("mount", "--bind", work / "hosts", "/etc/hosts")
        ip(
            "link set lo up",
            f"link add name {BRIDGE} type bridge",
            # Otherwise the bridge takes the address of one of its ports, which changes when a pod is deleted.
            f"link set {BRIDGE} address 02:00:00:00:00:01 up",
            f"address add 10.1.0.1/24 dev {BRIDGE}",
        )

    def write_hosts(self) -> None:
        records = {"localhost": "127.0.0.1", **self.records}
        (self.work / "hosts").write_text("".join(f"{address} {name}\n" for name, address in records.items()))


def ip(*commands: str, namespace: str | None = None) -> None:
    run("ip", *(("-netns", namespace) if namespace else ()), "-batch", "-", stdin="\n".join(commands))


def expand(text: str, variables: dict[str, str]) -> str:
    """Expands $(NAME) and $$ as Kubernetes does."""
    return re.sub(r"\$\$|\$\((\w+)\)", lambda found: variables.get(found[1], found[0]) if found[1] else "$", text)


def selects(selector: dict[str, str], target: Json) -> bool:
    return bool(selector) and selector.items() <= target["metadata"]["labels"].items()


class Pod:
    """Binds a pod that the StatefulSet controller created to a node, and starts its init container."""

    def __init__(self, api: ControlPlane, host: Host, name: str, node: str, number: int) -> None:
        self.api, self.host, self.name, self.address = api, host, name, f"10.1.0.{number}"
        self.path = f"{CORE}/pods/{name}"
        api.get(self.path)
        api.create(f"{self.path}/binding", name, target={"kind": "Node", "name": node})
        self.object = api.get(self.path)
        self.spec: Json = self.object["spec"]
        (self.init,), (self.main,) = self.spec["initContainers"], self.spec["containers"]
        self.volumes = {volume["name"]: self.prepare(volume) for volume in self.spec["volumes"]}
        self.log = host.work / f"{name}.log"
        self.log.write_text("")
        self.connect(number)
        self.variables = self.environment(self.main)
        self.process = self.spawn(self.init, self.environment(self.init))

    def prepare(self, volume: Json) -> Path:
        if "emptyDir" in volume:
            path = Path(tempfile.mkdtemp(dir=self.host.work))
        else:
            claim = self.api.get(f"{CORE}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
            path = self.host.work / claim["metadata"]["uid"]
            (path / "lost+found").mkdir(parents=True, exist_ok=True)
        # The worst case of fsGroup: the ownership is applied to all existing files at every start.
        run("chgrp", "-R", str(self.spec["securityContext"]["fsGroup"]), path)
        run("chmod", "-R", "g+rwX", path)
        return path

    def connect(self, number: int) -> None:
        self.link = f"pod{number}"
        ip(
            f"netns add {self.name}",
            # The hardware address follows the IP address, so that no ARP cache is ever stale.
            f"link add name {self.link} type veth peer name eth0 address 02:00:00:00:01:{number:02x} netns {self.name}",
            f"link set {self.link} master {BRIDGE} up",
        )
        ip("link set lo up", "link set eth0 up", f"address add {self.address}/24 dev eth0", namespace=self.name)
        service = self.api.get(f"{CORE}/services/{self.spec['subdomain']}")["spec"]
        assert service["clusterIP"] == "None" and service["publishNotReadyAddresses"], service
        assert selects(service["selector"], self.object), service
        # The record of a deleted pod is left in place, like one in a DNS cache.
        name = f"{self.spec['hostname']}.{self.spec['subdomain']}.{NAMESPACE}.svc.cluster.local"
        self.host.records[name] = self.address
        self.host.write_hosts()

    def environment(self, container: Json) -> dict[str, str]:
        variables = {"PATH": f"{BIN}:/usr/sbin:/usr/bin:/sbin:/bin"}
        for source in container.get("envFrom", []):
            variables |= self.api.get(f"{CORE}/configmaps/{source['configMapRef']['name']}")["data"]
        for variable in container["env"]:
            source = variable.get("valueFrom", {})
            if field := source.get("fieldRef"):
                variables[variable["name"]] = self.field(field["fieldPath"])
            elif secret := source.get("secretKeyRef"):
                data = self.api.get(f"{CORE}/secrets/{secret['name']}")["data"]
                variables[variable["name"]] = base64.b64decode(data[secret["key"]]).decode()
            else:
                variables[variable["name"]] = expand(variable.get("value", ""), variables)
        return variables

    def field(self, path: str) -> str:
        if label := re.fullmatch(r"metadata\.labels\['(.*)'\]", path):
            return str(self.object["metadata"]["labels"].get(label[1], ""))
        section, name = path.split(".")
        return str(self.object[section][name])

    def command(self, container: Json, arguments: list[str], variables: dict[str, str]) -> list[str]:
        """The command line that runs `arguments` with the container's network, volumes, user and variables."""
        security = self.spec["securityContext"] | container["securityContext"]
        mounts = [(str(self.volumes[mount["name"]]), mount["mountPath"]) for mount in container["volumeMounts"]]
        return [
            *("ip", "netns", "exec", self.name, "unshare", "--mount", "--uts", "sh", str(CONTAINER)),
            self.spec["hostname"],
            str(security["readOnlyRootFilesystem"]),
            *(path for mount in mounts for path in mount),
            *("--", "setpriv", f"--reuid={security['runAsUser']}", f"--regid={security['runAsGroup']}"),
            *(f"--groups={security['fsGroup']}", "--no-new-privs", "env", "--ignore-environment"),
            *(f"{name}={value}" for name, value in variables.items()),
            *arguments,
        ]

    def spawn(self, container: Json, variables: dict[str, str]) -> Process:
        arguments = [expand(argument, variables) for argument in container["command"]]
        return Process(self.command(container, arguments, variables), self.log)

    def start(self) -> None:
        """Waits for the init container, starts the node, and waits for its startup probe."""
        assert self.process.wait(TIMEOUT_S) == 0, f"the init container of {self.name} failed"
        self.process = self.spawn(self.main, self.variables)
        until(f"{self.name} has started", lambda: self.probe("startup"))

    def await_log(self, text: str) -> None:
        def is_logged() -> bool:
            assert self.process.poll() is None, f"{self.name} exited before it logged {text!r}"
            return text in self.log.read_text()

        until(f"{self.name} logs {text!r}", is_logged)

    def execute(self, *arguments: str) -> str:
        """Like `kubectl exec`."""
        return run(*self.command(self.main, list(arguments), self.variables))

    def port(self, name: str) -> int:
        return int(next(port["containerPort"] for port in self.main["ports"] if port["name"] == name))

    def http(self, port: str, path: str) -> tuple[int, str]:
        connection = http.client.HTTPConnection(self.address, self.port(port), timeout=TIMEOUT_S)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    def probe(self, kind: str) -> bool:
        assert self.process.poll() is None, f"{self.name} has exited"
        target = self.main[f"{kind}Probe"]["httpGet"]
        try:
            return self.http(target["port"], target["path"])[0] == 200
        except ConnectionError:
            return False

    def delete(self) -> int:
        """Stops the pod with SIGTERM and returns its exit code. The controller then creates the pod again."""
        self.process.terminate()
        code = self.process.wait(self.spec["terminationGracePeriodSeconds"])
        ip(f"link delete {self.link}", f"netns delete {self.name}")
        self.api.send("DELETE", f"{self.path}?gracePeriodSeconds=0")
        return code
