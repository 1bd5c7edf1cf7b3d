"""The disks and nodes of one scenario, and the choice of the moment for a cut."""

import collections
import contextlib
import random
import re
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from verification.harness import Binary, generate_cluster
from verification.harness.system import GIB, run

from .block_files import verify_block_files
from .client import CREDENTIALS, Client
from .disk import Disk, FileSystem
from .drive import VolatileDrive
from .program import Node, Program
from .workload import PLAIN, VERSIONED, Failure, Workload

PORT = 3900
# A cut follows this many flushes on average.
FLUSHES_PER_CUT = 120
# These make new segments, checkpoints, merges, compactions and removals of blocks frequent.
BUSY_SETTINGS = {
    "TRELLIS_STORAGE_SEGMENT_BYTES": "1048576",
    "TRELLIS_STORAGE_COMPACTION_MIN_GARBAGE_BYTES": "1048576",
    "TRELLIS_LIMITS_GC_INTERVAL_MS": "300",
    "TRELLIS_LIMITS_GC_GRACE_MS": "0",
    "TRELLIS_LIMITS_UPLOAD_TIMEOUT_MIN_S": "15",
}


class Options(NamedTuple):
    trellis: Binary
    previous: Path | None
    cuts: int
    has_default_settings: bool
    checks_block_files: bool = True


class Bench(contextlib.ExitStack):
    def __init__(self, options: Options, work: Path, file_system: FileSystem, outer_namespace: int) -> None:
        super().__init__()
        self.options = options
        self.work = work
        self.file_system = file_system
        self.outer_namespace = outer_namespace
        self.trellis = options.trellis
        self.settings = {} if options.has_default_settings else BUSY_SETTINGS
        self.disks: list[Disk] = []
        self.programs: list[Program] = []
        self.workload = Workload()
        self.counts: collections.Counter[str] = collections.Counter()
        self.syncs_seen: collections.Counter[str] = collections.Counter()
        self.syncs_cut: collections.Counter[str] = collections.Counter()

    def add_disk(self, size: int = 4 * GIB) -> Disk:
        disk = Disk(self.work / f"disk-{len(self.disks) + 1}", self.file_system, size, self.outer_namespace)
        self.disks.append(disk)
        self.callback(disk.close)
        self.callback(self.stop_everything)
        return disk

    def stop_everything(self) -> None:
        for disk in self.disks:
            with contextlib.suppress(OSError):
                disk.pause_at_flush(0)
        for program in self.programs:
            program.kill()
            program.wait()
        self.workload.stop()

    def create_cluster(self, directories: Sequence[Path], trellis: Binary | None = None) -> list[Node]:
        """Starts a node in each directory, and creates the buckets."""
        trellis = trellis or self.trellis
        generated = generate_cluster(trellis, self.work / "configuration", len(directories), first_key=CREDENTIALS)
        nodes: list[Node] = []
        for files, directory in zip(generated, directories, strict=True):
            run("mv", files.data, directory / "data")
            run("sync", "--file-system", directory)
            files.data.symlink_to(directory / "data")
            node = Node(trellis, files.log, self.settings, PORT + len(nodes))
            node.arguments = ["server", "--config", files.config]
            nodes.append(node)
        self.programs += nodes
        start(nodes)
        create_buckets()
        return nodes

    def wait_for_cut(self, disk: Disk, program: Program, during: Callable[[], bool] = lambda: True) -> None:
        """Steps from flush to flush. Stops about equally often in the sync of each kind of file, however rare it is."""
        deadline = time.monotonic() + 20
        while time.monotonic() < deadline:
            disk.pause_at_flush(1)
            if not disk.has_paused(2):
                return
            if not during():
                continue
            kind = min(program.pending_syncs(disk.path) or ["none"], key=self.syncs_seen.__getitem__)
            self.syncs_seen[kind] += 1
            share = self.syncs_seen[kind] / self.syncs_seen.total()
            if random.random() * FLUSHES_PER_CUT * len(self.syncs_seen) * share < 1:
                return

    def verify(self, node: Node) -> None:
        self.workload.verify(node.port)
        # The node repairs a corrupt index or block automatically, which must not hide that a cut has caused it.
        if found := re.search(".*(corrupt|unusable).*", node.log.read_text(errors="replace")):
            raise Failure(f"the node has found damage: {found[0]}")

    def cut(self, machines: Sequence[tuple[Disk, Program]]) -> None:
        """Cuts the power, stops the clients, mounts the disks again, and checks their block files. It starts nothing."""
        for disk, _ in machines:
            disk.call(VolatileDrive.pause)
        # Any acknowledgement that arrives now counts, because no drive completes a request any more.
        time.sleep(0.05)
        self.workload.stopping.set()
        for disk, program in machines:
            self.syncs_cut.update(set(program.pending_syncs(disk.path)) or {"none"})
            program.kill()
        for disk, program in machines:
            disk.call(VolatileDrive.cut)
            program.wait()
        self.workload.stop()
        self.counts["cuts"] += 1
        lost_bytes = sum(disk.power_on() for disk, _ in machines)
        self.counts["cuts that lost cached writes"] += lost_bytes > 0
        if self.options.checks_block_files:
            for disk, _ in machines:
                for path in verify_block_files(disk.path / "data"):
                    self.counts["compressed block files verified" if path.suffix else "plain block files verified"] += 1


def start(nodes: Sequence[Node]) -> None:
    for node in nodes:
        node.start()
    for node in nodes:
        node.wait_until_ready()


def create_buckets() -> None:
    client = Client(PORT)
    enable = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    for target, body in (PLAIN, b""), (VERSIONED, b""), (f"{VERSIONED}?versioning", enable):
        if (response := client.send("PUT", target, body)).status != 200:
            raise Failure(f"PUT {target} fails: {response}")
