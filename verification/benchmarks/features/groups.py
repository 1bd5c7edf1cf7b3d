"""The groups of rows, and the stores and tools on which each one runs."""

from collections.abc import Callable, Collection
from functools import partial
from typing import NamedTuple

from . import growth, metadata, services, tools, transfers
from .bench import Bench
from .stores import Starter, Store, garage, minio, trellis, weed


class Group(NamedTuple):
    run: Callable[[Bench], None]
    # The binaries of the other stores and tools.
    peers: Collection[str] = ()


def on_each(workload: Callable[[Bench, Store], None], **starters: Starter) -> Group:
    """A group that runs one workload on new stores, one after another, so that they do not compete for the machine."""

    def run(bench: Bench) -> None:
        for name, start in starters.items():
            if name in bench.options.stores:
                with start(bench.workspace) as store, bench.tolerating(name, bench.result.group):
                    workload(bench, store)

    return Group(run, [name for name in starters if name != "trellis"])


WITH_HTTP: dict[str, Starter] = {"trellis": trellis, "minio": minio, "garage": garage, "weed": weed}
# Garage has no TLS.
WITH_HTTPS: dict[str, Starter] = {
    "trellis": partial(trellis, tls=True),
    "minio": partial(minio, tls=True),
    "weed": partial(weed, tls=True),
}

GROUPS = {
    "uploads": on_each(transfers.uploads, **WITH_HTTP),
    "downloads": on_each(transfers.downloads, **WITH_HTTP),
    "https": on_each(transfers.https, **WITH_HTTPS),
    "encryption": on_each(transfers.encryption, **WITH_HTTPS),
    "compression": on_each(
        transfers.compression,
        trellis=partial(trellis, settings='[blocks]\ncompression = "zstd"'),
        minio=partial(minio, settings={"MINIO_COMPRESSION_ENABLE": "on", "MINIO_COMPRESSION_EXTENSIONS": ".txt"}),
        garage=partial(garage, compression_level=1),
    ),
    "trees": on_each(metadata.trees, **WITH_HTTP),
    "versions": on_each(metadata.versions, trellis=trellis, minio=minio, weed=weed),
    "copies": on_each(transfers.copies, **WITH_HTTP),
    "attributes": on_each(metadata.attributes, **WITH_HTTP),
    "policies": on_each(services.policies, trellis=trellis, minio=minio),
    "websites": on_each(
        services.websites,
        trellis=partial(trellis, settings='[website]\nlisten = "127.0.0.1:{website_port}"\ndomain = "localhost"'),
        garage=garage,
    ),
    "events": Group(services.events, ["minio"]),
    "buckets": on_each(metadata.buckets, trellis=trellis, minio=minio, garage=garage),
    "coding": on_each(
        transfers.coding,
        trellis=partial(trellis, nodes=3),
        minio=partial(minio, nodes=3, settings={"MINIO_STORAGE_CLASS_STANDARD": "EC:1"}),
    ),
    "start": Group(services.start, ["minio", "garage"]),
    "backups": Group(tools.backups, ["restic"]),
    "mirrors": Group(tools.mirrors, ["rclone"]),
    "parts": on_each(growth.parts, trellis=trellis, garage=garage),
    "sizes": Group(growth.sizes),
}
