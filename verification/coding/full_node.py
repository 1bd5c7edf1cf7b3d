"""A dead node of a 2+1 cluster is replaced beside a full one, and the operator follows the advice of the status."""

import subprocess
from pathlib import Path

from verification.upgrades.client import Request
from verification.upgrades.nodes import Node, Violation, until

from .contents import BUCKET, MIB, Contents
from .sites import Sites, block_files

# The default of `storage.min_free_bytes`, and space for a few blocks.
SMALL_DISK_MIB = 256 + 3
OBJECTS = 12


def use_block_directories(sites: Sites, node: Node, capacities: dict[Path, str]) -> None:
    node.stop()
    tables = (f'[[block_dir]]\npath = "{path}"\ncapacity = "{capacity}"\n' for path, capacity in capacities.items())
    node.settings = sites.settings + "".join(tables)
    sites.restart([node])


def run_full_node(sites: Sites) -> None:
    sites.create(3)
    sites.apply("--erasure-code", "2+1")
    first, full, dead = sites.nodes
    small_disk, new_disk = sites.directory / "small-disk", sites.directory / "new-disk"
    small_disk.mkdir()
    new_disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={SMALL_DISK_MIB}m", "tmpfs", small_disk], check=True)
    sites.resources.callback(lambda: subprocess.run(["umount", "--lazy", small_disk], check=True))
    use_block_directories(sites, full, {full.data / "blocks": "0", small_disk: "1TB"})

    contents = Contents(sites)
    contents.send(first, Request("PUT", f"/{BUCKET}"))
    first.must("bucket", "redundancy", BUCKET, "coded", "--yes")
    for number in range(OBJECTS):
        contents.put(first, f"before-{number}", MIB)
    sites.destroy([dead])
    replacement = sites.add_node()
    first.must("node", "replace", dead.id, replacement.id)
    first.must("layout", "apply")
    until("the replacement has the blocks", lambda: len(block_files(replacement)) >= OBJECTS)

    def advice() -> list[str]:
        problems = first.query("status")["overall"]["problems"]
        stalls = [problem for problem in problems if "stalls the migration" in problem["summary"]]
        return [problem["action"] for problem in stalls if problem["node"] == full.id]

    until("the status reports the stalled migration", lambda: bool(advice()))
    if not all(action.startswith("add a disk to that node") for action in advice()):
        raise Violation(f"the advice for the full node is {advice()}")

    use_block_directories(sites, full, {full.data / "blocks": "0", small_disk: "0", new_disk: "1TB"})
    sites.wait_until_settled()
    for node in sites.nodes:
        contents.put(node, f"after-{node.number}", MIB)
    contents.verify(sites.nodes)
