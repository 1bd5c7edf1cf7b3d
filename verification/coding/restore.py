"""Restores two of three nodes from backups, and follows "Return to the backups" in docs/operate/recovery.md."""

import functools
import hashlib
import shutil
from dataclasses import dataclass
from pathlib import Path

from verification.upgrades.client import Request
from verification.upgrades.nodes import PARTITIONS, Node, Violation, until

from .contents import BUCKET, Contents, Version
from .sites import Sites, block_files

LARGE_BYTES = 300_000
SMALL_BYTES = 1_000
# Enough for objects in most partitions.
OVERWRITTEN_COUNT = 10
MANUAL_SECTION = "Return to the backups"


@dataclass(frozen=True)
class Disaster:
    has_witness: bool
    # Backups of different moments reject each other, even without the node that was not restored.
    has_staggered_backups: bool
    # The operator has adopted all three nodes before reading the manual.
    is_adopted: bool


DISASTERS = {
    "restored-2+1": Disaster(has_witness=False, has_staggered_backups=True, is_adopted=False),
    "restored-witness": Disaster(has_witness=True, has_staggered_backups=False, is_adopted=False),
    "adopted-2+1": Disaster(has_witness=False, has_staggered_backups=True, is_adopted=True),
    "adopted-witness": Disaster(has_witness=True, has_staggered_backups=False, is_adopted=True),
}


def backup_of(node: Node) -> Path:
    return node.data.with_suffix(".backup")


def digests(directory: Path) -> dict[Path, bytes]:
    return {file: hashlib.sha256(file.read_bytes()).digest() for file in directory.rglob("*") if file.is_file()}


def has_seen_commit(observer: Node, node: Node, commit: int) -> bool:
    """Whether the observer has persisted a position of the node that includes this commit."""
    lines = (observer.data / "peers").read_text().splitlines()
    return any(line.startswith(node.id[:64]) and int(line.split()[-1]) >= commit for line in lines)


def has_recovered(node: Node) -> bool:
    status = node.command("status").stdout
    return bool(status) and "recovering from a forced layout" not in status


class Restore:
    def __init__(self, sites: Sites, disaster: Disaster) -> None:
        self.sites = sites
        self.disaster = disaster
        self.contents = Contents(sites)
        # The backups have only one fragment of these objects, so they need the import.
        self.between_backups: list[Version] = []
        if disaster.has_witness:
            sites.create(2)
            sites.apply("--replication-factor", "2")
            sites.add_witness()
        else:
            sites.create(3)
            sites.apply("--erasure-code", "2+1")
        *self.restored, self.newer = sites.nodes
        self.first = self.restored[0]

    def run(self) -> None:
        overwritten = self.fill_and_back_up()
        self.restore_backups()
        until("both restored nodes are rejected", lambda: len(self.preview().get("rejected", [])) == 2)
        self.check_preview()
        if self.disaster.is_adopted:
            self.adopt_all_nodes(overwritten)
        kept = self.set_newer_node_aside()
        before = digests(kept)
        if self.disaster.is_adopted:
            self.restore_backups()
        self.replace_newer_node()
        # The newer node may have collected the old versions, so they must be readable without the import.
        self.contents.verify(self.restored)
        if not self.disaster.has_witness:
            self.import_blocks(kept)
        self.contents.versions += self.between_backups
        self.wait_until_converted()
        self.contents.verify(self.sites.nodes)
        self.contents.put(self.first, "after-recovery", LARGE_BYTES)
        if lost := self.lost_objects():
            raise Violation(f"these objects are reported as lost: {lost}")
        if digests(kept) != before:
            raise Violation(f"the recovery has changed {kept}")

    def wait_until_converted(self) -> None:
        def has_only_shares() -> bool:
            if not self.disaster.has_witness:
                return self.sites.is_coded()
            first, second, witness = (block_files(node).keys() for node in self.sites.nodes)
            return first == second and not witness

        until("every node has only its shares", has_only_shares)
        self.sites.wait_until_in_sync()

    def back_up(self, nodes: list[Node]) -> None:
        self.wait_until_converted()
        for node in nodes:
            node.kill()
        for node in nodes:
            shutil.copytree(node.data, backup_of(node), ignore=shutil.ignore_patterns("*.sock"))
        self.sites.restart(nodes)
        for node in nodes:
            commit = node.query("status")["storage"]["commit_counter"]
            for observer in (other for other in self.sites.nodes if other != node):
                until(f"the backup of {node} is outdated", functools.partial(has_seen_commit, observer, node, commit))

    def fill_and_back_up(self) -> list[Version]:
        """Leaves the versions of both backups in `contents`, and returns the large ones that were overwritten since."""
        contents = self.contents
        first = self.first
        contents.send(first, Request("PUT", f"/{BUCKET}"))
        if not self.disaster.has_witness:
            first.must("bucket", "redundancy", BUCKET, "coded", "--yes")
        overwritten = [contents.put(first, f"large-{number}", LARGE_BYTES) for number in range(OVERWRITTEN_COUNT)]
        small = contents.put(first, "small", SMALL_BYTES)
        deleted = contents.put(first, "deleted", LARGE_BYTES)
        contents.put(first, "unchanged", LARGE_BYTES)
        if self.disaster.has_staggered_backups:
            self.back_up(self.restored[:1])
            contents.put(first, "between-backups", LARGE_BYTES)
            self.between_backups.append(contents.versions.pop())
            self.back_up(self.restored[1:])
        else:
            self.back_up(self.restored)
        for version in [*overwritten, small]:
            contents.send(self.newer, Request("PUT", version.path, body=contents.new_body(len(version.body))))
        contents.client.send_once(self.newer, Request("DELETE", deleted.path)).expect(204)
        self.wait_until_converted()
        return overwritten

    def restore_backups(self) -> None:
        for node in self.restored:
            node.kill()
        for node in self.restored:
            shutil.rmtree(node.data)
            shutil.copytree(backup_of(node), node.data)
            node.start(node.binary)

    def preview(self, *options: str) -> dict[str, list[str]]:
        report: dict[str, list[str]] = self.first.query("layout", "adopt", *options)
        return report

    def check_preview(self) -> None:
        warnings = self.preview().get("warnings", [])
        text = self.first.must("layout", "adopt")
        phrases = ["UNREADABLE", f"too few in {PARTITIONS} of {PARTITIONS} partitions", MANUAL_SECTION]
        if not all(phrase in text and phrase in " ".join(warnings) for phrase in phrases):
            raise Violation(f"the preview does not name the risk and the procedure: {warnings}\n{text}")

    def adopt_all_nodes(self, overwritten: list[Version]) -> None:
        """Shows that the warning is true."""
        self.first.must("layout", "adopt", "--yes-lose-data")
        self.sites.wait_until_settled()
        expected = len(overwritten)
        until(f"{expected} objects are lost", lambda: len(self.lost_objects()) == expected)

    def lost_objects(self) -> list[object]:
        objects: list[object] = self.first.query("repair", "lost").get("objects", [])
        return objects

    def set_newer_node_aside(self) -> Path:
        self.newer.stop()
        self.sites.nodes.remove(self.newer)
        return self.newer.data.rename(self.newer.data.with_suffix(".newer"))

    def start_empty_node(self) -> None:
        """Reuses the configuration and the address of the newer node."""
        node = self.newer
        node.id = node.must("node", "init")
        node.start(node.binary)
        self.sites.nodes.append(node)
        connect = ["node", "connect", f"{node.id}@127.0.0.1:{node.peer_port}"]
        until(f"{node} is known", lambda: self.first.command(*connect).returncode == 0)

    def replace_newer_node(self) -> None:
        first = self.first
        lost = self.newer.id
        needs_adoption = self.disaster.has_staggered_backups or not self.disaster.is_adopted
        if needs_adoption:
            until("only the newer node is offline", lambda: self.preview("--allow-offline").get("offline") == [lost])
            first.must("layout", "adopt", "--allow-offline", "--yes-lose-data")
        else:
            adopt = functools.partial(first.command, "layout", "adopt", "--allow-offline", "--yes-lose-data")
            until("there is nothing to adopt", lambda: "nothing to adopt" in adopt().stderr)
        self.start_empty_node()
        first.must("node", "replace", lost, self.newer.id)
        for node in self.sites.nodes:
            until(f"{node} is connected", functools.partial(self.sites.sees_all, node))
        if needs_adoption:
            force = ["layout", "force", "--lost", lost, "--epoch", "202701311530", "--allow-recently-seen"]
            version = first.query("layout", "show")["version"] + 1
            first.must(*force, "--version", str(version), "--yes-lose-data")
        else:
            first.must("layout", "apply")
        self.sites.wait_until_settled()
        for node in self.sites.nodes:
            until(f"{node} has recovered", functools.partial(has_recovered, node))

    def import_blocks(self, kept: Path) -> None:
        self.first.must("repair", "import-blocks", str(kept))
        for node in self.sites.nodes:
            node.must("repair", "reconcile")
        for node in self.sites.nodes:
            node.must("repair", "compare", "--wait")
