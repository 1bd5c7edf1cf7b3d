#!/usr/bin/env python3
"""Measures the requests and the memory of `trellis backup`.

The source is synthetic and generates its listing, and the destination counts requests. The download of a restore is
measured in the same way, after many nightly backups. The benchmark in features/ compares the cost of a backup with that
of restic.
"""

import argparse
import hashlib
import http.server
import multiprocessing
import sys
import tempfile
import urllib.parse
from pathlib import Path
from typing import ClassVar

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.benchmarks.mirror import BODY, ETAG, MIB, PAGE_ENTRIES, SyntheticStore, client_variables, run

MODIFIED = "<LastModified>2026-01-01T00:00:00.001Z</LastModified>"
REQUESTS = multiprocessing.Value("Q", 0)
DOWNLOADED_BYTES = multiprocessing.Value("Q", 0)
SEGMENT_READS = multiprocessing.Value("Q", 0)
MEDIA_OBJECTS = multiprocessing.Value("Q", 0)
MEDIA_BODY = bytes(24_000)
MEDIA_ETAG = f'"{hashlib.md5(MEDIA_BODY).hexdigest()}"'


class Source(SyntheticStore):
    """Serves a bucket named `KEYS-N`, in which every Nth key is an object, and the others are delete markers."""

    def listing(self, bucket: str, query: dict[str, str]) -> str:
        keys, interval = map(int, bucket.split("-"))
        start = int(query.get("version-id-marker", "-1")) + 1
        end = min(keys, start + int(query["max-keys"]))
        entries = []
        for index in range(start, end):
            kind = "DeleteMarker" if index % interval else "Version"
            entries.append(
                f"<{kind}><Key>photos/2026/holiday/{index:020}.jpeg</Key><VersionId>{index:032}</VersionId>{MODIFIED}"
                f"<ETag>{ETAG}</ETag><Size>{len(BODY)}</Size><ChangeToken>{index:032}</ChangeToken></{kind}>"
            )
        truncation = f"<IsTruncated>true</IsTruncated><NextVersionIdMarker>{end - 1}</NextVersionIdMarker>"
        return f"<ListVersionsResult>{truncation * (end < keys)}{''.join(entries)}</ListVersionsResult>"


class MediaSource(SyntheticStore):
    """Serves a bucket of `MEDIA_OBJECTS` small objects. Their keys are random, and their metadata fills many ranges."""

    def listing(self, bucket: str, query: dict[str, str]) -> str:
        start = int(query.get("version-id-marker", "-1")) + 1
        end = min(MEDIA_OBJECTS.value, start + int(query["max-keys"]))
        entries = (
            f"<Version><Key>{hashlib.md5(b'%d' % index).hexdigest()}</Key><VersionId>{index:032}</VersionId>{MODIFIED}"
            f"<ETag>{MEDIA_ETAG}</ETag><Size>{len(MEDIA_BODY)}</Size><ChangeToken>{index:032}</ChangeToken></Version>"
            for index in range(start, end)
        )
        truncation = f"<IsTruncated>true</IsTruncated><NextVersionIdMarker>{end - 1}</NextVersionIdMarker>"
        return f"<ListVersionsResult>{truncation * (end < MEDIA_OBJECTS.value)}{''.join(entries)}</ListVersionsResult>"

    def respond(self, body: bytes, status: int = 200, etag: str = "") -> None:
        if etag:
            self.send_response(status)
            self.send_header("Content-Length", str(len(MEDIA_BODY)))
            self.send_header("ETag", MEDIA_ETAG)
            self.send_header("x-trellis-inspect", "none")
            self.send_header("x-amz-meta-description", "x" * 1800)
            self.end_headers()
            if self.command != "HEAD":
                self.wfile.write(MEDIA_BODY)
        else:
            super().respond(body, status)


class Destination(SyntheticStore):
    """One bucket in memory."""

    files: ClassVar[dict[str, bytes]] = {}

    def serve(self) -> None:
        with REQUESTS.get_lock():
            REQUESTS.value += 1
        url = urllib.parse.urlsplit(self.path)
        query, key = dict(urllib.parse.parse_qsl(url.query)), url.path[1:].partition("/")[2]
        if self.command == "PUT":
            self.files[key] = self.rfile.read(int(self.headers["Content-Length"]))
            self.respond(b"", etag=hashlib.md5(self.files[key]).hexdigest())
        elif self.command == "DELETE":
            self.files.pop(key, None)
            self.respond(b"")
        elif key in self.files:
            self.send_file(key)
        elif key:
            self.respond(b"<Error><Code>NoSuchKey</Code></Error>", 404)
        else:
            prefix, after = query.get("prefix", ""), query.get("continuation-token", "")
            names = [name for name in sorted(self.files) if name.startswith(prefix) and name > after][:PAGE_ENTRIES]
            page = "".join(f"<Contents><Key>{name}</Key><Size>{len(self.files[name])}</Size></Contents>" for name in names)
            if len(names) == PAGE_ENTRIES:
                page += f"<IsTruncated>true</IsTruncated><NextContinuationToken>{names[-1]}</NextContinuationToken>"
            self.respond(f"<ListBucketResult>{page}</ListBucketResult>".encode())

    def send_file(self, key: str) -> None:
        content = self.files[key]
        first, last = map(int, self.headers.get("Range", f"0-{len(content)}").removeprefix("bytes=").split("-"))
        part = content[first : last + 1]
        with DOWNLOADED_BYTES.get_lock():
            DOWNLOADED_BYTES.value += len(part)
            SEGMENT_READS.value += key.startswith("catalogue/")
        self.send_response(206 if "Range" in self.headers else 200)
        self.send_header("Content-Length", str(len(part)))
        if "Range" in self.headers:
            self.send_header("Content-Range", f"bytes {first}-{first + len(part) - 1}/{len(content)}")
        self.end_headers()
        self.wfile.write(part)

    do_GET = do_PUT = do_DELETE = serve


def start(handler: type[SyntheticStore]) -> str:
    """Serves in another process, because the peak memory of a command includes that of the process which starts it."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    server.socket.listen(128)
    multiprocessing.get_context("fork").Process(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def measure_scale(arguments: argparse.Namespace, directory: Path) -> None:
    variables = client_variables(directory, {"source": start(Source), "offsite": start(Destination)})
    variables["TRELLIS_BACKUP_KEY_FILE"] = str(directory / "key")
    run([arguments.binary, "backup", "init", "offsite/backup"], variables)
    command = [arguments.binary, "backup", "create", f"source/{arguments.keys}-{arguments.interval}", "offsite/backup"]
    print("| Keys | Run | Requests to the destination | Seconds | Peak memory, MiB |\n|---|---|---|---|---|")
    for name in ("first", "unchanged"):
        REQUESTS.value = 0
        seconds, memory, _ = run(command, variables)
        print(f"| {arguments.keys} | {name} | {REQUESTS.value} | {seconds:.1f} | {memory:.0f} |", flush=True)


def measure_restore(arguments: argparse.Namespace, directory: Path) -> None:
    variables = client_variables(directory, {"source": start(MediaSource), "offsite": start(Destination)})
    variables["TRELLIS_BACKUP_KEY_FILE"] = str(directory / "key")
    trellis = [arguments.binary, "backup"]
    run([*trellis, "init", "offsite/backup"], variables)
    for _ in range(arguments.nights):
        MEDIA_OBJECTS.value += arguments.nightly_objects
        run([*trellis, "create", "source/media", "offsite/backup"], variables)
    run([*trellis, "prune", "offsite/backup", "--keep-daily", "1"], variables)
    size = MEDIA_OBJECTS.value * len(MEDIA_BODY)
    print("\n| Binary | Objects | Segments | Restored, MiB | Downloaded, MiB | Requests | Peak memory, MiB |")
    print("|---|---|---|---|---|---|---|")
    for number, binary in enumerate([arguments.binary, *arguments.compare]):
        REQUESTS.value = DOWNLOADED_BYTES.value = SEGMENT_READS.value = 0
        restored = directory / f"restored-{number}"
        _, memory, _ = run([binary, "backup", "restore", "offsite/backup", str(restored)], variables)
        if sum(file.read_bytes() == MEDIA_BODY for file in (restored / "media").iterdir()) != MEDIA_OBJECTS.value:
            raise RuntimeError(f"{binary} did not restore all objects")
        sizes = f"{size / MIB:.0f} | {DOWNLOADED_BYTES.value / MIB:.0f}"
        print(f"| {binary} | {MEDIA_OBJECTS.value} | {SEGMENT_READS.value} | {sizes} | {REQUESTS.value} | {memory:.0f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--binary", default="target/release/trellis", help="the trellis binary")
    parser.add_argument("--keys", type=int, default=1_000_000, help="the number of keys in the synthetic source")
    parser.add_argument("--interval", type=int, default=100, help="one in this many keys is not a delete marker")
    parser.add_argument("--nights", type=int, default=365, help="the number of backups before the measured restore")
    parser.add_argument("--nightly-objects", type=int, default=50, help="the number of new objects in each of those backups")
    parser.add_argument("--compare", action="append", default=[], help="another trellis binary that repeats the restore")
    parser.add_argument("--only", choices=["scale", "restore"], help="run one of the measurements")
    arguments = parser.parse_args()
    if arguments.only in (None, "scale"):
        with tempfile.TemporaryDirectory() as directory:
            measure_scale(arguments, Path(directory))
    if arguments.only in (None, "restore"):
        with tempfile.TemporaryDirectory() as directory:
            measure_restore(arguments, Path(directory))


if __name__ == "__main__":
    main()
