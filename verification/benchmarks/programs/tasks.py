"""The files, the commands of each program, and the verification of their results."""

import filecmp
import os
import random
import re
import shutil
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from verification.benchmarks.features.connection import Failure
from verification.benchmarks.features.workspace import command
from verification.harness import Process, check_running

from .routes import Endpoint
from .timing import Measure

TIMEOUT_S = 300
PASSWORD = {"RESTIC_PASSWORD": "benchmark"}

# The sizes of the files in each directory.
Files = Mapping[str, Sequence[int]]


class Program(NamedTuple):
    """A command and its arguments for each operation. `{name}` is a directory of files."""

    command: Sequence[str]
    upload: str
    download: str
    list: str
    delete: str


PROGRAMS = {
    "rclone": Program(
        ["rclone"],
        upload="copy ../{name} s3:{bucket}/{name}",
        download="copy s3:{bucket}/{name} downloaded",
        list="ls s3:{bucket}",
        delete="delete s3:{bucket}",
    ),
    "aws": Program(
        ["aws", "s3"],
        upload="cp --recursive ../{name} s3://{bucket}/{name}",
        download="cp --recursive s3://{bucket}/{name} downloaded",
        list="ls --recursive s3://{bucket}",
        delete="rm --recursive s3://{bucket}",
    ),
    "restic": Program(
        ["restic"],
        upload="backup --host benchmark --tag {name} ../{name}",
        download="restore --tag {name} latest:{name} --target downloaded",
        list="find *",
        delete="forget --host benchmark --unsafe-allow-remove-all --prune",
    ),
    "javascript": Program(
        ["node", str(Path(__file__).with_name("sdk.mjs"))],
        upload="upload {bucket} ../{name} {name}",
        download="download {bucket} {name} downloaded",
        list="list {bucket}",
        delete="delete {bucket}",
    ),
}


def create_repository(directory: Path) -> Path:
    """restic tunes its key derivation to the machine's momentary speed, so all stores get a copy of one repository."""
    command("restic", "--no-cache", "--repo", directory / "restic", "init", variables=PASSWORD)
    return directory / "restic"


def write_files(directory: Path, files: Files) -> None:
    for name, sizes in files.items():
        (directory / name).mkdir()
        for number, size in enumerate(sizes):
            with (directory / name / f"{name}-{number:05}").open("wb") as file:
                file.write(os.urandom(size))
                # Otherwise, the syncs of a store could wait for this file.
                file.flush()
                os.fsync(file.fileno())


class User:
    """One program with a new bucket and a new home directory, which is beside the directories of files."""

    def __init__(self, program: str, endpoint: Endpoint, directory: Path, repository: Path) -> None:
        self.store = endpoint.store
        self._program = PROGRAMS[program]
        self._home = directory / self.store.name
        self._home.mkdir()
        self._bucket = self.store.create_bucket()
        # The deletion leaves restic's key and configuration.
        self._data_prefix = ""
        if program == "restic":
            self._data_prefix = "data/"
            for file in filter(Path.is_file, repository.rglob("*")):
                path = f"/{self._bucket}/{file.relative_to(repository)}"
                self.store.send(self.store.request("PUT", path, body=file.read_bytes()))
        self._variables = PASSWORD | {
            "PATH": os.environ["PATH"],
            "NODE_PATH": os.environ["NODE_PATH"],
            "HOME": str(self._home),
            "AWS_ACCESS_KEY_ID": self.store.credentials.key,
            "AWS_SECRET_ACCESS_KEY": self.store.credentials.secret,
            "AWS_REGION": self.store.credentials.region,
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ENDPOINT_URL": endpoint.url,
            "RCLONE_CONFIG_S3_TYPE": "s3",
            "RCLONE_CONFIG_S3_PROVIDER": "Other",
            "RCLONE_CONFIG_S3_ENDPOINT": endpoint.url,
            "RCLONE_CONFIG_S3_ACCESS_KEY_ID": self.store.credentials.key,
            "RCLONE_CONFIG_S3_SECRET_ACCESS_KEY": self.store.credentials.secret,
            "RESTIC_REPOSITORY": f"s3:{endpoint.url}/{self._bucket}",
            **dict.fromkeys(["SSL_CERT_FILE", "AWS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS"], str(endpoint.certificate)),
        }

    def perform(self, operation: str, name: str, measure: Measure) -> float:
        """Measures an operation, and then verifies its result. The download verifies the upload."""
        arguments = getattr(self._program, operation).format(bucket=self._bucket, name=name).split()
        log = self._home / "log"
        log.unlink(missing_ok=True)
        with Process([*self._program.command, *arguments], log, self._variables, self._home) as process:
            # With a timeout, `wait` would poll at intervals of up to 50 ms.
            watchdog = threading.Timer(TIMEOUT_S, process.kill)
            watchdog.daemon = True
            watchdog.start()
            seconds = measure(process, self.store.processes)
            watchdog.cancel()
        if process.returncode:
            check_running([*self.store.processes, process], f"with {self.store.name}")
        if wrong := self._wrong_files(operation, name, log.read_text()):
            raise Failure(f"after {process.args!r} with {self.store.name}, {len(wrong)} files are wrong: {wrong[:3]}")
        return seconds

    def _wrong_files(self, operation: str, name: str, output: str) -> list[str]:
        sources = self._home.parent
        if operation == "download":
            downloaded = self._home / "downloaded"
            names = {*os.listdir(sources / name), *os.listdir(downloaded)}
            _, different, missing = filecmp.cmpfiles(sources / name, downloaded, names, shallow=False)
            shutil.rmtree(downloaded)
            return different + missing
        if operation == "list":
            return [file.name for file in sources.glob("*/*-[0-9]*") if file.name not in output]
        if operation == "delete":
            listing = self.store.request("GET", f"/{self._bucket}", {"list-type": 2, "prefix": self._data_prefix})
            return re.findall("<Key>(.*?)</Key>", self.store.send(listing).body.decode())
        return []


def run_tasks(
    program: str, endpoints: Sequence[Endpoint], files: Files, repository: Path, measure: Measure
) -> Iterator[tuple[str, str, float]]:
    """Yields the task, the store and the seconds. The files are new, because a store could skip data that it has."""
    with tempfile.TemporaryDirectory(dir=repository.parent) as temporary:
        directory = Path(temporary)
        write_files(directory, files)
        users = [User(program, endpoint, directory, repository) for endpoint in endpoints]
        transfers = [(operation, name) for operation in ("upload", "download") for name in files]
        for operation, name in [*transfers, ("list", "all"), ("delete", "all")]:
            # The order is random, because the second store finds warmer caches, and the first one's background work.
            for user in random.sample(users, len(users)):
                yield f"{operation} {name}", user.store.name, user.perform(operation, name, measure)
