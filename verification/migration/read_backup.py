#!/usr/bin/env python3
"""Reads the newest snapshot of a backup repository without Trellis, as docs/reference/backup-format.md describes.

    pip install cryptography zstandard
    read_backup.py DIRECTORY KEY_FILE               prints each version and K2V item as JSON
    read_backup.py DIRECTORY KEY_FILE BUCKET KEY    writes the content of an object to standard output
"""

import hashlib
import hmac
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import zstandard
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

CHUNK = 65536
STORED_CHUNK = 12 + CHUNK + 16


def file_name(area: str, file_id: str) -> str:
    run, number = file_id.split("/")
    return f"{area}/{run}-{int(number) // 1000}/{number}"


class Repository:
    def __init__(self, root: Path, key_file: Path) -> None:
        self.root, self.key = root, bytes.fromhex(key_file.read_text())
        header = json.loads((root / "repository").read_text())
        if header["format"] != 1 or header["key_check"] != self.derive(f"check {header['id']}").hex():
            raise ValueError("unknown format or wrong key")

    def derive(self, text: str) -> bytes:
        return hmac.digest(self.key, f"trellis backup {text}".encode(), "sha256")

    def chunk(self, name: str, index: int) -> bytes:
        with (self.root / name).open("rb") as file:
            file.seek(index * STORED_CHUNK)
            stored = file.read(STORED_CHUNK)
        return bytes(AESGCM(self.derive(f"file {name}")).decrypt(stored[:12], stored[12:], index.to_bytes(8, "big")))

    def documents(self, name: str) -> list[Any]:
        chunks = [self.chunk(name, 0)]
        while len(chunks[-1]) == CHUNK:
            chunks.append(self.chunk(name, len(chunks)))
        return [json.loads(line) for line in zstandard.decompress(b"".join(chunks)).splitlines()]

    def newest_snapshot(self) -> Any:
        paths = self.root.glob("snapshots/[0-9]*.snapshot")
        newest = max(path for path in paths if not path.with_suffix(".cancelled").exists())
        return self.documents(f"snapshots/{newest.name}")[0]

    def entries(self, snapshot: Any) -> Iterator[tuple[str, Any]]:
        for segment in snapshot["segments"]:
            bucket = segment["label"]["bucket"]
            if "error" not in snapshot["details"]["buckets"][bucket]:
                yield from ((bucket, entry) for entry in self.documents(file_name("catalogue", segment["file"])))

    def body(self, entry: Any) -> Iterator[bytes]:
        digest = hashlib.sha256()
        for pack, offset, length in entry.get("body", []):
            for start in range(offset - offset % CHUNK, offset + length, CHUNK):
                chunk = self.chunk(file_name("packs", pack), start // CHUNK)
                content = chunk[max(offset - start, 0) : offset + length - start]
                digest.update(content)
                yield content
        if entry.get("sha256", digest.hexdigest()) != digest.hexdigest():
            raise ValueError(f"the content of {entry['key']!r} does not match its hash")


def main(directory: str, key_file: str, *wanted: str) -> None:
    repository, current = Repository(Path(directory), Path(key_file)), {}
    for bucket, entry in repository.entries(repository.newest_snapshot()):
        if not wanted:
            print(json.dumps({"bucket": bucket, **entry}))
        elif (bucket, entry.get("key")) == wanted:
            current = entry
    if wanted and ("etag" not in current or "error" in current):
        sys.exit("the snapshot does not contain this object")
    sys.stdout.buffer.writelines(repository.body(current))


if __name__ == "__main__":
    main(*sys.argv[1:]) if len(sys.argv) in (3, 5) else sys.exit(__doc__)
