"""Workloads for `trellis backup` beside restic, and for `trellis mirror` beside rclone."""

import os
import random
from collections.abc import Sequence
from pathlib import Path

from verification.harness.system import KIB, MIB

from .bench import Bench
from .contents import new_keys
from .signing import Payload
from .stores import FIRST_BUCKET, Store, trellis
from .workspace import command

# Limits the memory for the bodies of small objects.
BATCH_OBJECTS = 5000


def remotes(directory: Path, **stores: Store) -> dict[str, str]:
    """The variables with which Trellis and rclone find these stores by name, and no configuration of the caller."""
    config = directory / "profiles"
    variables = {
        "AWS_CONFIG_FILE": str(config),
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "RCLONE_CONFIG": os.devnull,
        "XDG_STATE_HOME": str(directory),
    }
    profiles = ""
    for name, store in stores.items():
        url = f"http://{store.host}"
        key, secret, region = store.credentials
        profiles += f"[profile {name}]\nendpoint_url = {url}\nregion = {region}\n"
        profiles += f"aws_access_key_id = {key}\naws_secret_access_key = {secret}\n"
        remote = {"TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": url, "ACCESS_KEY_ID": key, "SECRET_ACCESS_KEY": secret}
        variables |= {f"RCLONE_CONFIG_{name.upper()}_{setting}": value for setting, value in remote.items()}
    config.write_text(profiles)
    return variables


def write_objects_and_files(store: Store, bucket: str, files: Path, keys: Sequence[str], size: int) -> None:
    """The bodies do not come from the shared pool, because restic would deduplicate its overlapping ranges."""
    for start in range(0, len(keys), BATCH_OBJECTS):
        bodies = {key: os.urandom(size) for key in keys[start : start + BATCH_OBJECTS]}
        puts = [
            store.request("PUT", f"/{bucket}/{key}", body=body, payload=Payload.UNSIGNED)
            for key, body in bodies.items()
        ]
        store.send_all(puts, clients=32)
        for key, body in bodies.items():
            (files / key).parent.mkdir(parents=True, exist_ok=True)
            (files / key).write_bytes(body)


def measure_backup(bench: Bench, store: Store, label: str, count: int, size: int) -> None:
    bucket = store.create_bucket()
    keys = [f"{index // 100:04}/{index:07}" for index in range(count)]
    directory = store.directory
    files = directory / "files"
    repository = directory / "ours"
    variables = remotes(bench.workspace.directory, source=store) | {
        "TRELLIS_BACKUP_KEY_FILE": str(directory / "key"),
        "RESTIC_PASSWORD": "benchmark",
        "RESTIC_REPOSITORY": str(directory / "theirs"),
        "RESTIC_CACHE_DIR": str(directory / "cache"),
    }

    def compare(step: str, arguments: Sequence[object], restic_arguments: Sequence[object]) -> None:
        row = f"backup of {label}: {step}"
        with bench.measuring(row, "trellis", [store], with_commands=True):
            command(bench.options.trellis, "backup", *arguments, variables=variables)
        with bench.measuring(row, "restic", [], with_commands=True):
            command("restic", *restic_arguments, variables=variables)

    def compare_creation(step: str) -> None:
        compare(step, ["create", f"source/{bucket}", repository], ["backup", files])

    write_objects_and_files(store, bucket, files, keys, size)
    command(bench.options.trellis, "backup", "init", repository, variables=variables)
    command("restic", "init", variables=variables)
    compare_creation("first")
    compare_creation("unchanged")
    write_objects_and_files(store, bucket, files, random.sample(keys, max(1, count // 100)), size)
    compare_creation("1 % changed")
    compare("check", ["check", repository], ["check"])
    compare("check all data", ["check", repository, "--read-data", 100], ["check", "--read-data"])
    compare("ls", ["ls", repository], ["ls", "latest"])
    compare(
        "restore to files",
        ["restore", repository, directory / "a"],
        ["restore", "latest", "--target", directory / "b"],
    )
    compare(
        "restore one file",
        ["restore", repository, directory / "c", "--only", f"{bucket}/{keys[-1]}"],
        ["restore", "latest", "--target", directory / "d", "--include", files / keys[-1]],
    )
    compare("prune", ["prune", repository, "--keep-daily", 1], ["forget", "--keep-daily", 1, "--prune"])


def backups(bench: Bench) -> None:
    """restic reads the same data from files. The cost of Trellis includes that of the node."""
    with trellis(bench.workspace) as store:
        measure_backup(bench, store, "small objects", bench.count(bench.options.objects), 2 * KIB)
    with trellis(bench.workspace) as store:
        measure_backup(bench, store, "large objects", bench.count(4), bench.size(48 * MIB))


def measure_mirror(bench: Bench, source: Store, target: Store, label: str, count: int, size: int) -> None:
    variables = remotes(bench.workspace.directory, source=source, target=target)
    bucket = source.create_bucket()
    source.send_all(source.puts(bucket, new_keys(count), size))
    commands: dict[str, list[object]] = {
        "trellis": [bench.options.trellis, "mirror", f"source/{bucket}", f"target/{bucket}"],
        "rclone": ["rclone", "sync", "--checksum", "--fast-list", f"source:{bucket}", f"target:{bucket}-copy"],
    }
    for step in ("first", "unchanged"):
        for name, arguments in commands.items():
            with bench.measuring(f"mirror of {label}: {step}", name, [source, target], with_commands=True):
                command(*arguments, variables=variables)


def mirrors(bench: Bench) -> None:
    """Both tools copy between two Trellis nodes, and their costs include those of the nodes."""
    with trellis(bench.workspace) as source, trellis(bench.workspace) as target:
        # The first large uploads also pay for new memory.
        target.send_all(target.puts(FIRST_BUCKET, new_keys(3), 48 * MIB))
        measure_mirror(bench, source, target, "small objects", bench.count(2000), 2 * KIB)
        measure_mirror(bench, source, target, "large objects", bench.count(3), bench.size(48 * MIB))
