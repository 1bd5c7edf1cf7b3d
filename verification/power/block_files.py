"""Checks of the block files that a cut has left, before the node can repair or remove them.

Clients read only acknowledged blocks, so they would notice neither fault. The checks use no code of Trellis.
"""

import hashlib
import re
import subprocess
from pathlib import Path

from .workload import Failure

# The key of a block's reference (r) or deletion mark (m): the table, the partition, the number 1, and the block's hash.
# The pattern starts at a literal byte, because that is much faster to search for.
BLOCK_KEY = re.compile(rb"\x01(?<=[rm]..\x00{7}\x01)(?=(.{32}))", re.DOTALL)


class TornBlock(Failure):
    """A block's name became durable before its data."""


class UnreferencedBlock(Failure):
    """A block's name became durable before its reference, so garbage collection would never find the file."""


def name_of(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=32).hexdigest()


def is_intact(path: Path) -> bool:
    """Whether the content of a plain or compressed file has the hash in its name. No scenario stores fragments."""
    if path.suffix != ".zst":
        return name_of(path.read_bytes()) == path.name
    result = subprocess.run(["zstd", "--decompress", "--stdout", path], capture_output=True, check=False)
    return result.returncode == 0 and name_of(result.stdout) == path.stem


def names_in_log(data_dir: Path) -> set[str]:
    """The blocks with a key anywhere in the commit log, even in a removal or in a torn group."""
    segments = data_dir.glob("rows/log/*.log")
    return {name.hex() for segment in segments for name in BLOCK_KEY.findall(segment.read_bytes())}


def verify_block_files(data_dir: Path) -> list[Path]:
    """Returns the files that it has verified."""
    paths = list(data_dir.glob("blocks/??/?/*"))
    referenced = names_in_log(data_dir)
    for path in paths:
        if not is_intact(path):
            raise TornBlock(f"{path.relative_to(data_dir)} is torn, and has {path.stat().st_size} bytes")
        if path.stem not in referenced:
            raise UnreferencedBlock(f"{path.relative_to(data_dir)} has no reference in the commit log")
    return paths
