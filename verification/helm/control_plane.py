"""A Kubernetes control plane without a scheduler or nodes: etcd, kube-apiserver and a few controllers."""

import functools
import json
import os
import secrets
import ssl
import subprocess
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from verification import harness
from verification.harness import Process

Json = dict[str, Any]

SERVER = "https://127.0.0.1:6443"
NAMESPACE = "storage"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
TIMEOUT_S = 120
CONTROLLERS = "statefulset,serviceaccount,pvc-protection,disruption"

until = functools.partial(harness.until, timeout_s=TIMEOUT_S)


def run(*command: str | Path, stdin: str | None = None) -> str:
    """Returns the output of a command that must succeed."""
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert result.returncode == 0, f"{command} failed:\n{result.stdout}{result.stderr}"
    return result.stdout


class ControlPlane:
    """Starts the control plane, and points kubectl and helm at it. Its processes exit with the PID namespace."""

    def __init__(self, work: Path) -> None:
        self.work = work
        self.token = secrets.token_hex(16)
        key, certificate = work / "api.key", work / "api.crt"
        run(
            *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"),
            *("-subj", "/CN=api", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate),
            # rustls rejects a server certificate that is also a certificate authority.
            *("-addext", "basicConstraints=critical,CA:FALSE"),
        )
        self.tls = ssl.create_default_context(cafile=certificate)
        (work / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        self.write_kubeconfig(certificate)

        self.spawn("etcd", "--data-dir=/run/etcd")
        self.spawn(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            "--advertise-address=10.1.0.1",
            "--service-cluster-ip-range=10.2.0.0/24",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={work / 'tokens.csv'}",
            f"--service-account-issuer={SERVER}",
            f"--service-account-jwks-uri={SERVER}/openid/v1/jwks",
            f"--service-account-key-file={certificate}",
            f"--service-account-signing-key-file={key}",
            # Enabled by default since Kubernetes 1.35.
            "--feature-gates=PodTopologyLabelsAdmission=true",
        )
        until("the API server is ready", lambda: self.send("GET", "/readyz") == b"ok", ignoring=(OSError,))
        self.spawn(
            "kube-controller-manager",
            f"--kubeconfig={os.environ['KUBECONFIG']}",
            f"--controllers={CONTROLLERS}",
            "--leader-elect=false",
            "--secure-port=0",
        )

    def write_kubeconfig(self, certificate: Path) -> None:
        path = self.work / "kubeconfig"
        path.touch(mode=0o600)
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(certificate)}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
            "current-context": "test",
        }
        path.write_text(json.dumps(config))
        os.environ["KUBECONFIG"] = str(path)

    def spawn(self, *command: str) -> None:
        Process(command, self.work / f"{command[0]}.log")

    def send(self, method: str, path: str, body: Json | None = None) -> bytes:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(SERVER + path, data, headers, method=method)
        with urllib.request.urlopen(request, context=self.tls, timeout=TIMEOUT_S) as response:
            return bytes(response.read())

    def find(self, path: str) -> Json | None:
        try:
            return dict(json.loads(self.send("GET", path)))
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            raise

    def get(self, path: str) -> Json:
        """Waits for an object, which a controller may not have created yet."""
        return until(f"{path} exists", lambda: self.find(path))

    def create(self, path: str, name: str, labels: dict[str, str] | None = None, **fields: object) -> None:
        self.send("POST", path, {"metadata": {"name": name, "labels": labels}, **fields})
