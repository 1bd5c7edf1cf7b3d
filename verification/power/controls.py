"""The faults that the test must detect on ext4. `omit_syncs.c` injects each into an unmodified node."""

from typing import NamedTuple

from .block_files import TornBlock, UnreferencedBlock
from .workload import Failure

# A control stops at its first failure, so this limit only has to make a miss by chance negligible.
CONTROL_CUTS_MAX = 400


class Control(NamedTuple):
    # The paths whose syncs are omitted.
    pattern: str
    scenario: str
    # If this is None, block files are not checked, so that the clients or the node's start must reveal the fault.
    block_failure: type[Failure] | None = None


CONTROLS = {
    "everything": Control("*", "load"),
    "commit-log": Control("*.log", "load"),
    "index": Control("*.table", "load"),
    # The sync of either a block's file or its directory commits both, so only the omission of both loses data.
    "blocks": Control("*/blocks/??/?*", "blocks"),
    # The file is still synced after its rename, so this tears only blocks that were never acknowledged.
    "write-back": Control("*/blocks/incoming/*", "blocks", TornBlock),
    "references": Control("*.log", "blocks", UnreferencedBlock),
}
