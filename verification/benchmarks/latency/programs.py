"""The time that real programs take on an idle cluster."""

import os
import random
import shutil
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from verification.harness.system import run

from .stores import REGION, Store, concurrently, download

REQUIRED = ("aws", "rclone", "restic")
ASSETS = range(20)
PASSWORD = {"RESTIC_PASSWORD": "latency"}


class Task(NamedTuple):
    name: str
    # A task that changes the store so that it cannot be repeated has one run.
    runs: int
    action: Callable[[Store, int], object]


class Programs:
    """The tasks and their input. Later tasks use the objects of earlier ones."""

    def __init__(self, directory: Path, is_brief: bool) -> None:
        self._directory, self._is_brief = directory, is_brief
        self._file_count, self._video_bytes = (10, 10_000_000) if is_brief else (300, 100_000_000)
        self._tree_bytes = 0
        sizes = random.Random(1)
        for number in range(self._file_count):
            # A quarter of the files are pictures or larger, and the rest are small documents.
            bounds = (500, 30_000) if number % 4 else (70_000, 300_000) if number % 20 else (1_500_000, 3_500_000)
            file = directory / f"files/{number // 60}/{number // 20}/{number}"
            file.parent.mkdir(parents=True, exist_ok=True)
            self._tree_bytes += file.write_bytes(os.urandom(sizes.randrange(*bounds)))
        (directory / "video").write_bytes(os.urandom(self._video_bytes))
        # restic tunes its key derivation to the machine's momentary speed, so both stores get a copy of one repository.
        run("restic", "--no-cache", "--repo", directory / "restic", "init", env=PASSWORD | {"PATH": os.environ["PATH"]})

    def measure(self, stores: Sequence[Store], pause_s: float) -> Iterator[tuple[str, list[float]]]:
        """Yields each task's name, and its best time on each store. The stores take turns."""
        for store in stores:
            self._prepare(store)
        for task in self._tasks():
            times: dict[Store, list[float]] = {store: [] for store in stores}
            for _ in range(1 if self._is_brief else task.runs):
                for store in stores:
                    shutil.rmtree(store.directory / "downloaded", ignore_errors=True)
                    times[store].append(store.time_after_pause(pause_s, partial(task.action, store)))
            yield task.name, [min(times[store]) for store in stores]

    def _prepare(self, store: Store) -> None:
        for bucket in "files", "media", "restic":
            store.s3[0].create_bucket(Bucket=bucket)
        store.create_website("site")
        store.put("site", "index.html", 20_000)
        concurrently(lambda asset: store.put("site", f"asset-{asset}", 15_000 if asset % 4 else 150_000), ASSETS, 10)
        repository = self._directory / "restic"
        for file in filter(Path.is_file, repository.rglob("*")):
            store.s3[0].put_object(Bucket="restic", Key=str(file.relative_to(repository)), Body=file.read_bytes())
        store.mark_used()

    def _tasks(self) -> list[Task]:
        def task(name: str, runs: int, command: str) -> Task:
            return Task(name, runs, partial(self._run, command))

        files, video = f"{self._file_count} files", f"{self._video_bytes // 10**6} MB"
        return [
            task(f"rclone sync of {files}, {self._tree_bytes / 1e6:.0f} MB", 1, "rclone sync ../files s3:files/old"),
            task("rclone sync, nothing changed", 3, "rclone sync ../files s3:files/old"),
            task(f"rclone copy of the {files} back", 2, "rclone copy s3:files/old downloaded"),
            task("rclone cat of a small file", 3, "rclone cat s3:files/old/0/0/1"),
            task(f"aws s3 mv --recursive, {files}", 1, "aws s3 mv --quiet --recursive s3://files/old s3://files/new"),
            task("aws s3 cp --recursive between buckets", 1, "aws s3 cp --quiet --recursive s3://files s3://media"),
            task(f"aws s3 rm --recursive, {files}", 1, "aws s3 rm --quiet --recursive s3://media/new"),
            task(f"rclone purge of a bucket with {files}", 1, "rclone purge s3:files"),
            # A second upload could find its blocks stored already.
            task(f"aws s3 cp of {video}, upload", 1, "aws s3 cp --quiet ../video s3://media/video"),
            task(f"aws s3 cp of {video}, download", 3, "aws s3 cp --quiet s3://media/video downloaded/video"),
            Task("Video: open and seek, three ranges", 3, self._seek),
            Task(f"Website: a page with {len(ASSETS)} assets", 3, self._open_page),
            task(f"restic backup of the {files}", 1, "restic --quiet backup ../files"),
            task("restic backup, nothing changed", 2, "restic --quiet backup ../files"),
            task("restic check", 2, "restic --quiet check"),
            task("restic restore", 2, "restic --quiet restore latest --target downloaded"),
        ]

    def _run(self, command: str, store: Store, node: int) -> None:
        variables = PASSWORD | {
            "PATH": os.environ["PATH"],
            "HOME": str(store.directory),
            "AWS_ACCESS_KEY_ID": store.credentials.key,
            "AWS_SECRET_ACCESS_KEY": store.credentials.secret,
            "AWS_DEFAULT_REGION": REGION,
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ENDPOINT_URL": store.endpoint(node),
            "RCLONE_CONFIG_S3_TYPE": "s3",
            "RCLONE_CONFIG_S3_PROVIDER": "Other",
            "RCLONE_CONFIG_S3_ENDPOINT": store.endpoint(node),
            "RCLONE_CONFIG_S3_REGION": REGION,
            "RCLONE_CONFIG_S3_ACCESS_KEY_ID": store.credentials.key,
            "RCLONE_CONFIG_S3_SECRET_ACCESS_KEY": store.credentials.secret,
            "RESTIC_REPOSITORY": f"s3:{store.endpoint(node)}/restic",
        }
        run(*command.split(), env=variables, cwd=store.directory)

    def _seek(self, store: Store, node: int) -> None:
        """Like a player with a presigned URL, reads the header, the index at the end, and then a position."""
        url = urlsplit(store.s3[node].generate_presigned_url("get_object", {"Bucket": "media", "Key": "video"}))
        size = self._video_bytes
        for start, length in (0, 65_536), (size - 100_000, 100_000), (size * 3 // 5, 1_000_000):
            download(store.s3_ports[node], f"{url.path}?{url.query}", {"Range": f"bytes={start}-{start + length - 1}"})

    def _open_page(self, store: Store, node: int) -> None:
        """Like a browser, uses six connections for the assets."""
        store.visit(node, "site", "/")
        concurrently(lambda asset: store.visit(node, "site", f"/asset-{asset}"), ASSETS, 6)
