"""The features of access keys."""

import json

from .client import Client, Request
from .feature import Feature
from .nodes import Node


class DisabledKeys(Feature):
    """A disabled key, which every node must reject."""

    name = "disabled keys"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.list_buckets = Request("GET", "/")

    def enable(self, node: Node) -> None:
        key = json.loads(node.must("key", "create", "--json"))
        self.list_buckets.credentials = {"AWS_ACCESS_KEY_ID": key["id"], "AWS_SECRET_ACCESS_KEY": key["secret"]}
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
        credentials = {"AWS_ACCESS_KEY_ID": key["id"], "AWS_SECRET_ACCESS_KEY": key["secret"]}
        self.allowed.credentials = self.denied.credentials = credentials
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
        self.upload.credentials = {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secret}
        self.upload.headers["x-amz-security-token"] = token

    def step(self, node: Node) -> None:
        self.record_use(self.client.send(node, self.upload).expect(200).is_old)

    def verify(self, node: Node) -> None:
        self.step(node)
