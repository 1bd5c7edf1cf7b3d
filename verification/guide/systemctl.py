"""A stand-in for systemctl. It applies the commands, variables, user and capability of a unit, but not its sandbox."""

import os
import re
import select
import shlex
import signal
import subprocess
import sys
from pathlib import Path

UNITS = Path("/etc/systemd/system")


def unit_file(unit: str) -> Path:
    """The file of a unit, which for an instance is its template."""
    return UNITS / re.sub(r"@[^.]+", "@", unit)


def settings(unit: str, key: str) -> list[str]:
    instance = Path(unit).stem.partition("@")[2]
    files = [unit_file(unit), *sorted((UNITS / f"{unit}.d").glob("*.conf"))]
    lines = [line.replace("%i", instance) for file in files for line in file.read_text().splitlines()]
    return [line.removeprefix(f"{key}=") for line in lines if line.startswith(f"{key}=")]


def start(unit: str) -> None:
    (user,) = settings(unit, "User")
    variables = [variable for line in settings(unit, "Environment") for variable in shlex.split(line)]
    prefix = ["setpriv", "--reuid", user, "--regid", user, "--clear-groups"]
    if "CAP_NET_BIND_SERVICE" in settings(unit, "AmbientCapabilities"):
        prefix += ["--inh-caps=+net_bind_service", "--ambient-caps=+net_bind_service"]
    for line in settings(unit, "ExecStart") + settings(unit, "ExecStartPost"):
        command = [*prefix, "env", "-i", "--chdir=/", *variables, "/bin/sh", "-c", f"exec {line}"]
        if settings(unit, "Type") == ["oneshot"]:
            subprocess.run(command, check=True)
            continue
        with Path(f"/var/log/{unit}").open("ab") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        Path(f"/run/{unit}.pid").write_text(str(process.pid))


def stop(unit: str) -> None:
    process = os.pidfd_open(int(Path(f"/run/{unit}.pid").read_text()))
    signal.pidfd_send_signal(process, signal.SIGTERM)
    select.select([process], [], [])


def main(arguments: list[str]) -> None:
    if arguments == ["daemon-reload"]:
        return
    *action, name = arguments
    unit = name if "." in name else f"{name}.service"
    if not unit_file(unit).exists():
        sys.exit(f"Unit {unit} not found.")
    match action:
        case ["cat"]:
            print(unit_file(unit).read_text())
        case ["show", "--property=User", "--value"]:
            print(*settings(unit, "User"))
        case ["enable", "--now"] if unit.endswith(".timer"):
            Path(f"/run/{unit}.enabled").touch()
        case ["disable", "--now"] if unit.endswith(".timer"):
            Path(f"/run/{unit}.enabled").unlink(missing_ok=True)
        case ["stop"] if settings(unit, "Type") == ["oneshot"]:
            pass  # It has ended before `start` returns.
        case ["is-enabled"]:
            print("enabled" if Path(f"/run/{unit}.enabled").exists() else "disabled")
        case ["enable", "--now"] | ["start"] | ["start", "--no-block"]:
            start(unit)
        case ["restart"]:
            stop(unit)
            start(unit)
        case _:
            sys.exit(f"the stand-in for systemctl does not support {arguments}")


if __name__ == "__main__":
    main(sys.argv[1:])
