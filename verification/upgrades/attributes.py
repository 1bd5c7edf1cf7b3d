"""Tags and ACLs that one version changes, and the other one reads and copies."""

from typing import NamedTuple

from .client import MARK_PREFIX, Client, Response
from .feature import Feature
from .nodes import Node, Violation
from .objects import SSE_S3
from .versions import ENABLE_VERSIONING

TAGGING = "<Tagging><TagSet><Tag><Key>change</Key><Value>{}</Value></Tag></TagSet></Tagging>"


class State(NamedTuple):
    tag: str
    is_public: bool


class Attributes(Feature):
    """A change stores a mark in the object's row. The client checks that no response contains one."""

    name = "attributes"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.states: dict[str, State] = {}

    def enable(self, node: Node) -> None:
        self.send(node, "DELETE", query={"publicAccessBlock": ""}).expect(204)

    def step(self, node: Node) -> None:
        """Gives up an object after a retry, because the earlier attempt can still take effect at any time."""
        key, content = self.new_object()
        encryption = SSE_S3 if int(key) % 3 == 0 else {}
        if self.send(node, "PUT", key, headers=encryption, body=content).expect(200).is_retry:
            return
        self.objects[key] = content
        other = self.counterpart(node)
        for writer, reader, state in [(node, other, State("first", True)), (other, node, State("second", False))]:
            changes = self.change(writer, key, state)
            if any(change.is_retry for change in changes):
                return
            self.check(reader, key, state)
            copy_key = f"{key}-{state.tag}"
            copy = self.send(reader, "PUT", copy_key, headers={"x-amz-copy-source": f"{self.bucket}/{key}"}).expect(200)
            if copy.is_retry:
                return
            self.objects[copy_key] = content
            # A copy inherits the tags, but not the ACL.
            self.check(writer, copy_key, State(state.tag, is_public=False))
            if all(change.is_old != copy.is_old for change in changes):
                self.record_use(copy.is_old)
        self.states[key] = state

    def counterpart(self, node: Node) -> Node:
        """A node of the other version, if there is one."""
        others = (other for other in self.cluster.nodes if other.binary != node.binary)
        return next(others, self.client.after(node))

    def change(self, node: Node, key: str, state: State) -> list[Response]:
        acl = {"x-amz-acl": "public-read" if state.is_public else "private"}
        return [
            self.send(node, "PUT", key, {"tagging": ""}, body=TAGGING.format(state.tag).encode()).expect(200),
            self.send(node, "PUT", key, {"acl": ""}, acl).expect(200),
        ]

    def check(self, node: Node, key: str, state: State) -> None:
        self.send(node, "GET", key).expect(200, body=self.objects[key])
        tags = self.send(node, "GET", key, {"tagging": ""}).expect(200)
        if tags.texts("TagSet/Tag/Value") != [state.tag]:
            raise Violation(f"{tags}, instead of the tag {state.tag}")
        acl = self.send(node, "GET", key, {"acl": ""}).expect(200)
        if bool(acl.texts("AccessControlList/Grant/Grantee/URI")) != state.is_public:
            raise Violation(f"{acl}, instead of {state}")

    def verify(self, node: Node) -> None:
        # This listing has all the metadata of each object.
        self.send(node, "GET", query={"list-type": "2", "metadata": "true"}).expect(200)
        for key in list(self.states)[node.number - 1 :: len(self.cluster.nodes)]:
            self.check(node, key, self.states[key])

    def verify_disks(self) -> None:
        """Requires the nodes to be stopped. A stored mark shows that the client has looked for the right name."""
        files = (path for node in self.cluster.nodes for path in node.data.rglob("*") if path.is_file())
        if not any(MARK_PREFIX in path.read_bytes() for path in files):
            raise Violation("the mark of a change was not found on any disk")


class VersionAttributes(Attributes):
    """The same with versioning, where a change amends the row of a version."""

    name = "attributes of versions"

    def enable(self, node: Node) -> None:
        super().enable(node)
        self.send(node, "PUT", query={"versioning": ""}, body=ENABLE_VERSIONING).expect(200, 204)
