"""The layout of the container image on a machine without systemd, and a stand-in for `docker exec` and `docker compose exec`."""

import shlex
import shutil
import subprocess
from pathlib import Path

from verification.relays.machines import wait_until

from .hosts import PATH, Host
from .pages import REPOSITORY

USER_ID = 390
VOLUME = "/var/lib/trellis"
# Like a container, this has the user and the variables of the image, and a terminal only with -t.
DOCKER = """#!/bin/sh
case "$1 $2 $3" in
  'compose exec -T') shift 3 ;;
  'exec -i '* | 'exec -it '*) shift 2 ;;
  'exec '*) shift && exec </dev/null ;;
  *) exit 125 ;;
esac
[ "$1" = trellis ] && shift || exit 125
exec {launcher} "$@"
"""


def start_container(host: Host, binary: Path, variables: dict[str, str]) -> None:
    """Runs the image's entry point with an empty volume, and waits until its node serves."""
    host.path("/run/systemd/system").rmdir()
    host.path(VOLUME).mkdir()
    host.path(VOLUME).chmod(0o1777)
    shutil.chown(host.path(VOLUME), USER_ID, USER_ID)
    shutil.copy(REPOSITORY / "deploy/container/start", host.path("/usr/local/bin/start-trellis"))
    host.path("/usr/local/bin/start-trellis").chmod(0o755)
    subprocess.run(host.command("mount", "-t", "tmpfs", "tmpfs", "/dev/shm"), check=True)
    host.path("/usr/local/bin/trellis").touch()
    subprocess.run(host.command("mount", "--bind", str(binary), "/usr/local/bin/trellis"), check=True)

    variables = {"PATH": PATH, "HOME": VOLUME, "TRELLIS_CONFIG": f"{VOLUME}/trellis.toml"} | variables
    launcher = ["setpriv", f"--reuid={USER_ID}", f"--regid={USER_ID}", "--clear-groups", "--inh-caps=-all"]
    launcher += ["env", "-i", "--chdir=/", *(f"{name}={value}" for name, value in variables.items())]
    host.path("/run/bin/docker").write_text(DOCKER.format(launcher=shlex.join(launcher)))
    host.path("/run/bin/docker").chmod(0o755)
    with host.path("/var/log/trellis.service").open("ab") as log:
        node = subprocess.Popen(host.command(*launcher, "start-trellis"), stdout=log, stderr=log)
    host.path("/run/trellis.service.pid").write_text(str(node.pid))
    probe = "curl --silent --fail http://127.0.0.1:3900/health"
    wait_until("the container is healthy", lambda: host.attempt(probe).returncode == 0)
