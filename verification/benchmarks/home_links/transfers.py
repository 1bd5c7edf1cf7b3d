"""Scenarios with uploads, copies and downloads."""

import contextlib
import io
import math
import os
import shutil
import socket
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

from boto3.s3.transfer import TransferConfig

from verification.harness.system import MIB

from .bench import Bench
from .clusters import BUCKET, REGION, Node
from .common import Action
from .network import SLOW_MBIT, WIRE, A, B, C, D, Meter, site_address

TRANSFER = TransferConfig(preferred_transfer_client="classic")  # The default outside EC2.


def measure_upload(bench: Bench, node: Node, size: int, action: Action, goodput_percent: float = 75) -> None:
    network = bench.network
    least_s, meter = network.transfer_s(size, node.site), Meter(network)
    with bench.probes(node):
        seconds = bench.seconds_for(action, 30 + 6 * least_s + 120 * any(network.loss))
    bench.count("failed uploads", seconds == math.inf, 0, at_most=0)
    bench.timing(f"seconds for {size // MIB} MiB", seconds, least_s)
    bench.timing("goodput, % of the uplink", 100 * least_s / WIRE / seconds, 100 / WIRE, at_least=goodput_percent)
    if seconds < math.inf:
        copies_s = bench.seconds_until(lambda: all(each.stored() >= size for each in bench.cluster.nodes), 90)
        bench.timing("then seconds until three copies exist", copies_s, 0, at_most=30)
    network.wait_until_quiet()
    bench.count("bytes per byte, uploader's site", meter.sent(node.site) / size, WIRE, at_most=1.25)
    bench.count("bytes per byte, all sites", meter.sent() / size, 2 * WIRE, at_most=2.5)


def measure_put(bench: Bench, size: int, goodput_percent: float = 75) -> None:
    node, body = bench.cluster.start()[A], os.urandom(size)
    measure_upload(bench, node, size, lambda: node.put("large", body), goodput_percent)


def measure_program(
    bench: Bench, program: str, files: int, file_size: int, arguments: Callable[[Path, str], list[str]]
) -> None:
    """`arguments` receives the directory of the files and the S3 endpoint."""
    if not shutil.which(program):
        print(f"  (skipped: {program} is not installed)")
        return
    node, source = bench.cluster.start()[A], bench.directory / "files"
    source.mkdir()
    for number in range(files):
        (source / str(number)).write_bytes(os.urandom(file_size))
    key, secret = bench.cluster.credentials
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(bench.directory),
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_ACCESS_KEY_ID": key,
        "AWS_SECRET_ACCESS_KEY": secret,
        "AWS_DEFAULT_REGION": REGION,
    }
    node.enter()
    command = [program, *arguments(source, node.endpoint)]
    with subprocess.Popen(
        command, env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as process:

        def finish() -> None:
            output, _ = process.communicate()
            if process.returncode:
                raise RuntimeError(output.strip())

        try:
            measure_upload(bench, node, files * file_size, finish)
        finally:
            process.kill()


def start_gateway(bench: Bench, body: bytes) -> Node:
    """Starts a cluster that stores the object `large`, and returns a gateway at a fourth site."""
    node = bench.cluster.start()[A]
    gateway_node = bench.cluster.add(D)
    bench.cluster.assign(gateway_node)
    with bench.fast_links():
        node.put("large", body)
    bench.cluster.wait_until_serving([gateway_node])
    return gateway_node


def measure_download(bench: Bench, name: str, body: bytes, download: Callable[[], bytes]) -> None:
    def verified() -> None:
        if download() != body:
            raise RuntimeError("the download differs from the upload")

    least_s, meter = bench.network.transfer_s(len(body), A, B, C), Meter(bench.network)
    seconds = bench.seconds_for(verified, 30 + 12 * least_s)
    bench.network.wait_until_quiet()
    bench.timing(f"{name}: seconds for {len(body) // MIB} MiB", seconds, least_s, at_most=2 + 1.5 * least_s)
    bench.count(f"{name}: bytes per byte", meter.sent() / len(body), WIRE, at_most=1.25)


def plain_tcp(bench: Bench) -> None:
    """One TCP connection without a cluster, which checks the emulator."""
    network = bench.network
    for loss, size, target in (0, 24 * MIB, 85), (0.01, 8 * MIB, None):
        network.set_loss(loss)
        network.enter(B)
        with socket.create_server((site_address(B), bench.options.port)) as server:
            network.enter(A)
            with socket.create_connection(server.getsockname()) as sender, server.accept()[0] as receiver:
                meter = Meter(network)
                threading.Thread(target=sender.sendall, args=[bytes(size)]).start()
                receiver.recv(size, socket.MSG_WAITALL)
        goodput = 100 * network.transfer_s(size, A) / WIRE / meter.seconds()
        bench.timing(f"goodput at {loss:.0%} loss, % of the uplink", goodput, 100 * (1 - loss) / WIRE, at_least=target)


def upload(bench: Bench) -> None:
    """One large PUT without retries."""
    measure_put(bench, 32 * MIB)


def upload_slow(bench: Bench) -> None:
    """One PUT from a site with 5 Mbit/s."""
    bench.network.mbit[A] = SLOW_MBIT
    measure_put(bench, 16 * MIB)


def upload_slow_peer(bench: Bench) -> None:
    """One PUT while another site has 5 Mbit/s."""
    bench.network.mbit[B] = SLOW_MBIT
    measure_put(bench, 32 * MIB)


def upload_lossy(bench: Bench) -> None:
    """One PUT with 1% packet loss in each direction."""
    bench.network.set_loss(0.01)
    measure_put(bench, 16 * MIB, goodput_percent=15)


def boto3_upload(bench: Bench) -> None:
    """An upload with the defaults of boto3: 10 parallel parts of 8 MiB, with retries."""
    node, size = bench.cluster.start()[A], 96 * MIB
    client, body = node.client(), io.BytesIO(os.urandom(size))
    with contextlib.redirect_stderr(io.StringIO()):  # awscrt prints a traceback for each cancelled part.
        measure_upload(bench, node, size, lambda: client.upload_fileobj(body, BUCKET, "large", Config=TRANSFER))


def aws_upload(bench: Bench) -> None:
    """`aws s3 cp` of one file, with its defaults."""

    def arguments(source: Path, endpoint: str) -> list[str]:
        return ["s3", "cp", "--only-show-errors", "--endpoint-url", endpoint, f"{source}/0", f"s3://{BUCKET}/"]

    measure_program(bench, "aws", 1, 96 * MIB, arguments)


def rclone_upload(bench: Bench) -> None:
    """`rclone copy` of eight files, with its defaults: four at a time."""

    def arguments(source: Path, endpoint: str) -> list[str]:
        remote = ["--s3-provider=Other", "--s3-env-auth", "--s3-no-check-bucket", f"--s3-endpoint={endpoint}"]
        return ["copy", *remote, str(source), f":s3:{BUCKET}"]

    measure_program(bench, "rclone", 8, 8 * MIB, arguments)


def known_blocks(bench: Bench) -> None:
    """Uploads and copies of data that every site already has. Trellis runs with bandwidth.deduplicate_uploads."""
    if not bench.options.is_garage:
        bench.cluster.settings.setdefault("bandwidth.deduplicate_uploads", "true")
    node, size = bench.cluster.start()[A], 16 * MIB
    body, client = os.urandom(size), node.client()
    single, multipart = ({"Bucket": BUCKET, "Key": key} for key in ("single", "multipart"))
    actions: dict[str, Action] = {
        "second upload": lambda: node.put("again", body),
        "CopyObject, single PUT": lambda: client.copy_object(CopySource=single, Bucket=BUCKET, Key="copy-1"),
        "CopyObject, multipart": lambda: client.copy_object(CopySource=multipart, Bucket=BUCKET, Key="copy-2"),
        "UploadPartCopy": lambda: client.copy(multipart, BUCKET, "copy-3", Config=TRANSFER),
    }
    with bench.fast_links():
        node.put("single", body)
        client.upload_fileobj(io.BytesIO(body), BUCKET, "multipart", Config=TRANSFER)
        bench.network.wait_until_quiet()
        for name, action in actions.items():
            meter = Meter(bench.network)
            action()
            bench.network.wait_until_quiet()
            bench.count(f"{name}: bytes per byte", meter.sent() / size, 0, at_most=0.05)


def gateway(bench: Bench) -> None:
    """The same GET twice at a site without a replica. With a cache, the second would send nothing."""
    body = os.urandom(24 * MIB)
    node = start_gateway(bench, body)
    for name in "first GET", "second GET":
        measure_download(bench, name, body, lambda: node.get("large"))
    meter = Meter(bench.network)
    bench.cluster.nodes[B].get("large")
    bench.count("GET at a site with a replica: bytes per byte", meter.sent() / len(body), 0, at_most=0.05)


def boto3_download(bench: Bench) -> None:
    """A download with the defaults of boto3, 10 parallel ranges, at a site without a replica."""
    body, received = os.urandom(80 * MIB), io.BytesIO()
    client = start_gateway(bench, body).client()

    def download() -> bytes:
        client.download_fileobj(BUCKET, "large", received, Config=TRANSFER)
        return received.getvalue()

    measure_download(bench, "download", body, download)


SCENARIOS = (
    plain_tcp,
    upload,
    upload_slow,
    upload_slow_peer,
    upload_lossy,
    boto3_upload,
    aws_upload,
    rclone_upload,
    known_blocks,
    gateway,
    boto3_download,
)
