"""The features of access keys."""

import json
from urllib.parse import urlencode

from .client import Client, Request, Response
from .feature import Feature
from .nodes import Node


def variables(key: str, secret: str) -> dict[str, str]:
    return {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secret}


class DisabledKeys(Feature):
    """A disabled key, which every node must reject."""

    name = "disabled keys"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.list_buckets = Request("GET", "/")

    def enable(self, node: Node) -> None:
        key = json.loads(node.must("key", "create", "--json"))
        self.list_buckets.credentials = variables(key["id"], key["secret"])
        for other in self.cluster.nodes:
            self.client.send(other, self.list_buckets).expect(200)
        node.must("key", "disable", key["id"])

    def step(self, node: Node) -> None:
        self.record_use(self.client.send(node, self.list_buckets).expect(403).is_old)

    def verify(self, node: Node) -> None:
        self.step(node)


class KeyPolicies(Feature):
    """A Deny that is attached to a key, which no node may ignore."""

    name = "key policies"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.allowed, self.denied = self.request("PUT", "open", body=b"a"), self.request("PUT", "secret", body=b"a")

    def enable(self, node: Node) -> None:
        key = json.loads(node.must("key", "create", "--json"))
        node.must("bucket", "allow", self.bucket[1:], "--key", key["id"], "--write")
        self.allowed.credentials = self.denied.credentials = variables(key["id"], key["secret"])
        path = self.cluster.directory / "no-secrets.json"
        statement = {"Effect": "Deny", "Action": "*", "Resource": "arn:aws:s3:::*/secret"}
        path.write_text(json.dumps({"Statement": statement}))
        node.must("policy", "set", "no-secrets", str(path))
        node.must("policy", "attach", "no-secrets", "--key", key["id"])

    def step(self, node: Node) -> None:
        self.client.send(node, self.allowed).expect(200)
        self.record_use(self.client.send(node, self.denied).expect(403).is_old)

    def verify(self, node: Node) -> None:
        self.step(node)


class DeletedSecrets(Feature):
    """A user's own secret and a second key that IAM has deleted. No node may accept them, or their sessions."""

    name = "deleted secrets"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.deleted: list[Request] = []
        self.remaining = Request("GET", "/")

    def enable(self, node: Node) -> None:
        created = json.loads(node.must("key", "create", "--operator", "--json"))
        operator = variables(created["id"], created["secret"])
        user = json.loads(node.must("key", "create", "anna", "--json"))
        node.must("role", "create", "deploy", "--trust-key", "anna")

        def create_key() -> dict[str, str]:
            response = self.call(node, "iam", operator, Action="CreateAccessKey", UserName="anna")
            (key,) = response.texts("CreateAccessKeyResult/AccessKey/AccessKeyId")
            (secret,) = response.texts("CreateAccessKeyResult/AccessKey/SecretAccessKey")
            return variables(key, secret)

        def use_and_delete(key: dict[str, str], accepting: list[Node]) -> None:
            requests = self.with_sessions(node, key)
            for other in accepting:
                for request in requests:
                    self.client.send(other, request).expect(200)
            self.call(
                node, "iam", operator, Action="DeleteAccessKey", UserName="anna", AccessKeyId=key["AWS_ACCESS_KEY_ID"]
            )
            self.deleted += requests

        second = create_key()
        use_and_delete(variables(user["id"], user["secret"]), self.cluster.nodes)
        self.remaining.credentials = create_key()
        use_and_delete(second, [node])

    def call(self, node: Node, service: str, key: dict[str, str], **parameters: str) -> Response:
        request = Request("POST", "/", body=urlencode(parameters).encode(), service=service, credentials=key)
        return self.client.send(node, request).expect(200)

    def with_sessions(self, node: Node, key: dict[str, str]) -> list[Request]:
        """A request of the key, one of its own session, and one of its session of a role."""
        requests = [Request("GET", "/", credentials=key)]
        for action, parameters in (("GetSessionToken", {}), ("AssumeRole", {"RoleArn": "arn:aws:iam:::role/deploy"})):
            response = self.call(node, "sts", key, Action=action, **parameters)
            temporary, secret, token, _ = response.texts(f"{action}Result/Credentials/*")
            headers = {"x-amz-security-token": token}
            requests.append(Request("GET", "/", headers=headers, credentials=variables(temporary, secret)))
        return requests

    def step(self, node: Node) -> None:
        for request in self.deleted:
            is_session = "x-amz-security-token" in request.headers
            self.record_use(self.client.send(node, request).expect(400 if is_session else 403).is_old)
        response = self.client.send(node, self.remaining)
        # Version 0.6.0 rejects all keys that sign as a user.
        response.expect(*((200, 403) if response.is_old else (200,)))

    def verify(self, node: Node) -> None:
        self.step(node)


class Sessions(Feature):
    """A session of STS, which every node must accept."""

    name = "sessions"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.upload = self.request("PUT", "object", body=b"a")

    def enable(self, node: Node) -> None:
        request = Request("POST", "/", body=b"Action=GetSessionToken", service="sts")
        response = self.client.send(node, request).expect(200)
        key, secret, token, _ = response.texts("GetSessionTokenResult/Credentials/*")
        self.upload.credentials = variables(key, secret)
        self.upload.headers["x-amz-security-token"] = token

    def step(self, node: Node) -> None:
        self.record_use(self.client.send(node, self.upload).expect(200).is_old)

    def verify(self, node: Node) -> None:
        self.step(node)
