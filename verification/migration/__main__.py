"""Acceptance tests for backups and migrations. They share no code with `trellis mirror`. Start them with `run`."""

import contextlib
import os
import resource
import sys
import tempfile
import traceback
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.migration import (
    backup_format,
    behaviour,
    drill,
    garage,
    history,
    minio,
    ransomware,
    recovery,
    seaweed,
)
from verification.migration.processes import REPOSITORY, Workspace


def alerts(workspace: Workspace) -> None:
    workspace.run("promtool", "test", "rules", *map(str, REPOSITORY.glob("deploy/monitoring/*.test.yaml")))


SCENARIOS: dict[str, Callable[[Workspace], None]] = {
    "alerts": alerts,
    "drill": drill.run,
    "format": backup_format.run,
    "recovery": recovery.run,
    "ransomware": ransomware.run,
    "history": history.run,
    "providers": drill.run_with_providers,
    "seaweed": seaweed.run,
    "minio": minio.run,
    "garage": garage.run,
    "behaviour": behaviour.run,
}


def cpu_seconds() -> float:
    usages = [resource.getrusage(who) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


def passes(name: str, binary: Path) -> bool:
    start, result = cpu_seconds(), "PASS"
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
        workspace = Workspace(Path(directory), binary, cleanup)
        try:
            SCENARIOS[name](workspace)
        except Exception:  # noqa: BLE001 - the other scenarios still run
            result = "FAIL"
            for log in sorted(workspace.path.glob("*.log")):
                print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-10:], sep="\n")
            traceback.print_exc(file=sys.stdout)
    print(f"{result} {name} ({cpu_seconds() - start:.0f} s of CPU time)")
    return result == "PASS"


def main(binary: str, *names: str) -> int:
    if unknown := set(names) - set(SCENARIOS):
        sys.exit(f"unknown scenarios: {', '.join(unknown)}; choose from {', '.join(SCENARIOS)}")
    # No setting of this machine may reach a client or a server, and nothing may contact another machine.
    path = os.environ["PATH"]
    os.environ.clear()
    os.environ.update(PATH=path, AWS_EC2_METADATA_DISABLED="true", MINIO_UPDATE="off")
    os.environ.update(AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull)
    results = [passes(name, Path(binary)) for name in names or SCENARIOS]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
