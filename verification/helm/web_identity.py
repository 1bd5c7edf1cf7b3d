"""Exchanges service-account tokens for temporary credentials, as docs/use/web-identity.md describes."""

import json
import os
import subprocess
from pathlib import Path

from verification.harness import Process

from .control_plane import CORE, NAMESPACE, SERVER, TIMEOUT_S, ControlPlane, run, until

ENDPOINT = "http://127.0.0.1:7900"
# The SDK obtains its credentials by itself, from its environment.
APPLICATION = """
import boto3
s3 = boto3.client("s3")
s3.put_object(Bucket="uploads", Key="greeting", Body=b"hello")
print(s3.get_object(Bucket="uploads", Key="greeting")["Body"].read().decode())
"""


class WebIdentity:
    """A node on the loopback interface, with a role that trusts the service account `app`."""

    def __init__(self, api: ControlPlane, binary: Path, python: Path) -> None:
        self.api, self.binary, self.python, self.work = api, binary, python, api.work
        self.data = self.work / "web-identity"

    def trellis(self, command: str, stdin: str | None = None) -> str:
        return run(self.binary, *command.split(), "--data", self.data, stdin=stdin)

    def token(self, account: str, audience: str = "trellis") -> str:
        return run("kubectl", "create", "token", account, "--audience", audience)

    def application(self, token: str) -> str:
        """Runs an application that has the variables of a pod, and returns its output or its error."""
        (self.work / "token").write_text(token)
        variables = {
            "HOME": os.environ["HOME"],
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ENDPOINT_URL": ENDPOINT,
            "AWS_ROLE_ARN": "arn:aws:iam:::role/app",
            "AWS_WEB_IDENTITY_TOKEN_FILE": str(self.work / "token"),
        }
        command: list[str | Path] = [self.python, "-c", APPLICATION]
        result = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        return (result.stdout + result.stderr).strip()

    def service_account_tokens_start_sessions(self) -> None:
        addresses = ["--s3", ENDPOINT.removeprefix("http://"), "--admin", "127.0.0.1:0"]
        node = Process([self.binary, "dev", "--data", self.data, *addresses], self.work / "web-identity.log")
        until("the node has started", (self.data / "credentials.env").exists)
        for account in "app", "other":
            self.api.create(f"{CORE}/serviceaccounts", account)

        add = f"provider add k8s --issuer {SERVER} --audience trellis --json"
        anonymous = json.loads(self.trellis(f"{add} --ca-file {self.work / 'api.crt'}"))
        assert "set a valid bearer token" in anonymous["warning"], anonymous
        self.trellis("provider set k8s --bearer-token-file -", stdin=self.token("other", audience=SERVER))
        self.trellis(f"role create app --trust-provider k8s --subject system:serviceaccount:{NAMESPACE}:app")
        self.trellis("bucket create uploads --owner app")
        for token, expected in [
            (self.token("app"), "hello"),
            (self.token("other"), "(AccessDenied)"),
            (self.token("app", audience="vault"), "(InvalidIdentityToken)"),
        ]:
            output = self.application(token)
            assert expected in output.splitlines()[-1], output

        self.trellis("provider remove k8s")
        self.trellis(f"{add} --keys-file -", stdin=run("kubectl", "get", "--raw", "/openid/v1/jwks"))
        assert self.application(self.token("app")) == "hello"
        node.terminate()
        assert node.wait(TIMEOUT_S) == 0
