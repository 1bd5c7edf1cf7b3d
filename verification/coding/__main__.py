"""Tests erasure codes and a witness on real processes, whose nodes are killed, destroyed and restored.

    python3 verification/coding target/debug/trellis 2+1 witness

Each scenario stores versions, copies, a multipart upload and encrypted objects. It reads them completely and in ranges,
and retries no request. A code k+m runs on k+m nodes:

1. The bucket is set to `coded`. All nodes are killed when the first fragment appears, and again when the first copy
   disappears. A new node is then destroyed before it can sync, and is removed again.
2. Each node must end with one fragment of each block.
3. m nodes are destroyed and replaced. This is repeated with m others, so that every read depends on rebuilt fragments.
4. A copy into an uncoded bucket must make its block whole. After the return to `copies`, no fragment may remain.

In `witness`, a third node joins two storage nodes as a witness, and each node is killed in turn. The scenarios
`restored-*` and `adopted-*` restore two of three nodes from backups, and return the cluster to them. In `full-2+1`, a
dead node is replaced beside one whose disk is full.
"""

import argparse
import contextlib
import os
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.coding.contents import BUCKET, MIB, Contents
from verification.coding.full_node import run_full_node
from verification.coding.restore import DISASTERS, Restore
from verification.coding.sites import CODES, Sites, block_files
from verification.harness import Stuck
from verification.upgrades.client import Request
from verification.upgrades.nodes import TIMEOUT_S, Node, Violation, binary_at, until

SCENARIOS = [*CODES, "witness", "full-2+1", *DISASTERS]
# The space that the block files may use beyond (k+m)/k, as a multiple of the data's size.
OVERHEAD_MAX = 0.05
KILL_ATTEMPTS = 5
LOG_TAIL_LINES = 15


class Coding:
    def __init__(self, sites: Sites, code: str) -> None:
        self.sites, self.contents, self.code = sites, Contents(sites), code
        self.data, self.parity = map(int, code.split("+"))
        self.width = self.data + self.parity

    def run(self) -> None:
        sites, contents = self.sites, self.contents
        sites.create(self.width)
        sites.apply("--erasure-code", self.code)
        small = contents.fill(sites.nodes[0])
        if not any(self.convert_with_kills() for _ in range(KILL_ATTEMPTS)):
            raise Stuck("every conversion finished before the nodes were killed")
        contents.copy(sites.nodes[-1], small, f"/{BUCKET}/late-copy")
        self.check_coded()
        contents.verify(sites.nodes)

        sites.add_and_remove_failed_node()
        self.check_coded()

        # After the second loss, every read depends on the fragments that the first replacements have rebuilt.
        for _ in range(2):
            lost = sites.nodes[: self.parity]
            sites.destroy(lost)
            if len(sites.nodes) > len(lost):
                contents.put(sites.nodes[0], "degraded", MIB)
                contents.verify(sites.nodes)
            sites.replace(lost)
            self.check_coded()
        contents.verify(sites.nodes)

        contents.send(sites.nodes[0], Request("PUT", "/uncoded"))
        contents.copy(sites.nodes[0], small, "/uncoded/copy")
        until("the block that an uncoded bucket shares is whole", lambda: self.width in self.holders().values())
        self.return_to_copies()
        contents.verify(sites.nodes)
        self.check_loss_preview()

    def check_loss_preview(self) -> None:
        """The end of a return to copies is not recorded, so only a bucket that was never coded may count as safe."""
        survivor, *lost = self.sites.nodes
        self.sites.wait_until_in_sync()
        survivor.must("layout", "config", "--erasure-code", "none", "--replication-factor", "1")
        self.sites.destroy(lost)
        force = ["layout", "force", "--epoch=99", "--allow-recently-seen", *(f"--lost={node.id}" for node in lost)]
        until("the forced layout has a preview", lambda: "losses" in survivor.query(*force))
        percent = {bucket["name"]: bucket["lost_percent"] for bucket in survivor.query(*force)["losses"]["buckets"]}
        if not percent[BUCKET] or percent["uncoded"] != 0:
            raise Violation(f"with one survivor, the preview estimates these losses in percent: {percent}")

    def holders(self) -> Counter[str]:
        """The number of nodes that have each file."""
        return Counter(name for node in self.sites.nodes for name in block_files(node))

    def set_redundancy(self, setting: str) -> None:
        self.sites.nodes[0].must("bucket", "redundancy", BUCKET, setting, "--yes")

    def return_to_copies(self) -> None:
        self.set_redundancy("copies")
        until("every node has only copies", lambda: set(self.holders().values()) == {self.width})

    def convert_with_kills(self) -> bool:
        """Kills all nodes at the first fragment and at the first trim. Returns whether that interrupted any work."""
        self.return_to_copies()
        copies, interrupted = set(self.holders()), 0
        self.set_redundancy("coded")
        moments: list[Callable[[Counter[str]], bool]] = [
            lambda holders: not copies.issuperset(holders),
            lambda holders: any(holders[name] < self.width for name in copies),
        ]
        for has_come in moments:
            deadline = time.monotonic() + TIMEOUT_S
            while not has_come(self.holders()):
                if time.monotonic() > deadline:
                    raise Stuck("the conversion makes no progress")
                time.sleep(0.005)
            for node in self.sites.nodes:
                node.kill()
            interrupted += not copies.isdisjoint(self.holders())
            for node in self.sites.nodes:
                node.start(node.binary)
        self.sites.wait_until_connected()
        self.contents.verify(self.sites.nodes)
        until("the conversion has finished", self.sites.is_coded)
        print(f"{self.code}: {interrupted} of {len(moments)} kills interrupted the conversion")
        return interrupted > 0

    def check_coded(self) -> None:
        def usage() -> float:
            return sum(sum(block_files(node).values()) for node in self.sites.nodes) / self.contents.uploaded_bytes

        ideal = self.width / self.data
        until("every node has only its fragments", self.sites.is_coded)
        for node in self.sites.nodes:
            wait_until_idle(node)
        if not ideal <= usage() <= ideal + OVERHEAD_MAX:
            raise Violation(f"the block files use {usage():.3f} times the size of the data")
        print(f"{self.code}: the block files use {usage():.3f} times the size of the data")


def wait_until_idle(node: Node) -> None:
    def is_idle() -> bool:
        shares = node.query("status")["shares"]
        return bool(shares["is_counted"] and shares["waiting_blocks"] == 0)

    until(f"{node} reports no waiting blocks", is_idle)


def run_witness(sites: Sites) -> None:
    sites.create(2)
    sites.apply("--replication-factor", "2")
    witness, contents = sites.add_witness(), Contents(sites)
    first, second = sites.nodes[:2]
    small = contents.fill(first)

    def is_converged() -> bool:
        return not block_files(witness) and block_files(first).keys() == block_files(second).keys()

    until("only the storage nodes have blocks", is_converged)
    # Each storage node later serves the objects that it has missed without the other one.
    for offline in (first, second, witness, first):
        offline.kill()
        others = [node for node in sites.nodes if node != offline]
        before = set(block_files(others[0]))
        for node in others:
            contents.put(node, "outage", MIB)
            contents.put(node, "outage", 1_000)
            contents.copy(node, small, f"/{BUCKET}/outage-copy")
        added = block_files(others[0]).keys() - before
        if len(added) != len(others) or not added <= block_files(others[1]).keys():
            raise Violation(f"without {offline}, the new blocks {added} are not on both other nodes")
        contents.verify(others)
        sites.restart([offline])
        until(f"the witness is empty after the return of {offline}", is_converged)
        wait_until_idle(witness)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("scenarios", nargs="+", choices=SCENARIOS)
    parser.add_argument("--directory", type=Path, help="an empty directory in which to keep the data and the logs")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    # The conversion polls at this interval.
    os.environ["TRELLIS_LIMITS_GC_INTERVAL_MS"] = "500"
    for scenario in arguments.scenarios:
        with contextlib.ExitStack() as resources:
            directory = arguments.directory or Path(resources.enter_context(tempfile.TemporaryDirectory()))
            sites = Sites(directory.resolve() / scenario, binary_at(arguments.binary), resources)
            try:
                if scenario == "witness":
                    run_witness(sites)
                elif scenario == "full-2+1":
                    run_full_node(sites)
                elif scenario in DISASTERS:
                    Restore(sites, DISASTERS[scenario]).run()
                else:
                    Coding(sites, scenario).run()
            except (Violation, Stuck) as error:
                for node in sites.nodes:
                    lines = node.log.read_text(errors="replace").splitlines()[-LOG_TAIL_LINES:]
                    print(f"--- {node}", node.command("status").stdout, *lines, sep="\n")
                print(f"FAIL {scenario}: {error}")
                return 1 if isinstance(error, Violation) else 2
        print(f"PASS {scenario}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
