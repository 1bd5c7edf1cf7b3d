#!/usr/bin/env python3
"""Measures the peak memory of `trellis mirror` with many objects and versions.

The source and the destination are synthetic stores, which generate their listings and discard all uploads. The benchmark
in features/ compares the mirror's cost with that of rclone. The script needs only the standard library.
"""

import argparse
import hashlib
import http.server
import json
import os
import subprocess
import tempfile
import threading
import time
import urllib.parse
from pathlib import Path

KEY, SECRET = "benchmark", "benchmark-secret-key"
KIB, MIB = 1 << 10, 1 << 20
PAGE_ENTRIES = 1000
BODY = b"x"
ETAG = f'"{hashlib.md5(BODY).hexdigest()}"'


def run(command: list[str], variables: dict[str, str]) -> tuple[float, float, str]:
    """Returns the duration in seconds, the peak memory in MiB, and the output of a command that must succeed."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    environment |= {"AWS_EC2_METADATA_DISABLED": "true", **variables}
    with tempfile.TemporaryFile("w+") as output:
        start = time.monotonic()
        process = subprocess.Popen(command, env=environment, stdout=output, stderr=output)
        _, status, usage = os.wait4(process.pid, 0)
        seconds = time.monotonic() - start
        process.returncode = os.waitstatus_to_exitcode(status)
        output.seek(0)
        text = output.read()
    if process.returncode:
        raise RuntimeError(f"{' '.join(command)} failed: {text[-2000:]}")
    return seconds, usage.ru_maxrss / KIB, text


def client_variables(directory: Path, endpoints: dict[str, str]) -> dict[str, str]:
    """Defines a profile for each store."""
    config = directory / "aws-config"
    credentials = f"aws_access_key_id = {KEY}\naws_secret_access_key = {SECRET}\n"
    config.write_text("".join(f"[profile {name}]\nendpoint_url = {url}\n{credentials}" for name, url in endpoints.items()))
    return {
        "AWS_CONFIG_FILE": str(config),
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "XDG_STATE_HOME": str(directory / "state"),
    }


class SyntheticStore(http.server.BaseHTTPRequestHandler):
    """Serves a versioned bucket named `KEYS-VERSIONS`, in which each of these keys has that many versions."""

    protocol_version = "HTTP/1.1"
    wbufsize = 1 << 16
    disable_nagle_algorithm = True

    def log_message(self, format: str, *args: object) -> None:
        pass

    def respond(self, body: bytes, status: int = 200, etag: str = "") -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("x-trellis-inspect", "none")
        if etag:
            self.send_header("ETag", etag)
            self.send_header("x-amz-version-id", str(time.monotonic_ns()))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def listing(self, bucket: str, query: dict[str, str]) -> str:
        keys, versions = map(int, bucket.split("-"))
        start = int(query.get("version-id-marker", "-1")) + 1
        end = min(keys * versions, start + min(PAGE_ENTRIES, int(query["max-keys"])))
        entries = (
            f"<Version><Key>photos/2026/holiday/{index // versions:020}.jpeg</Key><VersionId>{index:032}</VersionId>"
            f"<LastModified>2026-01-01T00:00:00.001Z</LastModified><ETag>{ETAG}</ETag><Size>{len(BODY)}</Size></Version>"
            for index in range(start, end)
        )
        marker = f"<NextKeyMarker>key</NextKeyMarker><NextVersionIdMarker>{end - 1}</NextVersionIdMarker>"
        truncation = f"<IsTruncated>true</IsTruncated>{marker}" if end < keys * versions else ""
        return f"<ListVersionsResult>{truncation}{''.join(entries)}</ListVersionsResult>"

    def do_GET(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        query = dict(urllib.parse.parse_qsl(url.query, keep_blank_values=True))
        bucket, _, key = url.path[1:].partition("/")
        if not bucket:
            self.respond(b"<ListAllMyBucketsResult/>")
        elif "versions" in query:
            self.respond(self.listing(bucket, query).encode())
        elif "versioning" in query:
            self.respond(b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
        elif set(query) - {"versionId"}:
            self.respond(b"", 501)
        else:
            self.respond(BODY, etag=ETAG if key else "")

    def do_HEAD(self) -> None:
        self.do_GET()

    def do_PUT(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(b"", etag=ETAG)

    def do_POST(self) -> None:
        self.respond(b"", 501)


def measure_memory(arguments: argparse.Namespace, directory: Path) -> None:
    """The destination has all but the last hundredth of the versions, so that both listings are large."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), SyntheticStore)
    server.socket.listen(128)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    variables = client_variables(directory, {"store": f"http://127.0.0.1:{server.server_port}"})
    print("| Keys | Versions per key | Copied | Seconds | Peak memory, MiB |\n|---|---|---|---|---|")
    for keys, versions in [(count, 1) for count in arguments.objects] + [(1, arguments.versions)]:
        existing = f"{keys - keys // 100}-{versions - versions // 100}"
        command = [arguments.binary, "mirror", f"store/{keys}-{versions}", f"store/{existing}", "--quick", "--json", "--quiet"]
        seconds, memory, report = run([*command, "--accept-loss", "modification-times"], variables)
        print(f"| {keys} | {versions} | {json.loads(report)['counts']['versions']} | {seconds:.1f} | {memory:.0f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--binary", default="target/release/trellis", help="the trellis binary")
    parser.add_argument("--objects", type=int, nargs="+", default=[100_000, 1_000_000], help="the numbers of objects")
    parser.add_argument("--versions", type=int, default=100_000, help="the number of versions of one key")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        measure_memory(arguments, Path(directory))


if __name__ == "__main__":
    main()
