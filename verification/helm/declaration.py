"""Runs the manual's commands for `trellis apply` in a pod, with a stand-in for `kubectl exec`."""

import re
import shlex
from pathlib import Path

from .control_plane import run
from .pod import Pod

HEADING = "## Declare buckets, keys and policies\n"
KUBECTL = """
kubectl() {{
  [ "$1 $2 $3 $4" = 'exec -i {name} --' ] && shift 4 && {launcher} "$@"
}}
"""


def block(page: str, language: str) -> str:
    section = Path("docs/deploy", page).read_text().split(HEADING)[1]
    return str(re.findall(rf"(?ms)^```{language}\n(.*?)^```", section)[0])


def apply(pod: Pod) -> str:
    """Returns the secret of the declared key."""
    directory = pod.host.work / "declaration/cluster"
    directory.mkdir(parents=True)
    owner = pod.variables["TRELLIS_ACCESS_KEY_ID"]
    (directory / "cluster.toml").write_text(block("containers.md", "toml").replace('"app"', f'"{owner}"'))
    create_secret = block("containers.md", "sh").splitlines()[0]
    kubectl = KUBECTL.format(name=pod.name, launcher=shlex.join(pod.command(pod.main, [], pod.variables)))
    # The exit status of --diff is 2 if there are changes, and 0 afterwards.
    commands = block("kubernetes.md", "sh").replace("apply --diff", "apply --diff || test $? = 2")
    script = f"{kubectl}\n{create_secret}\n{commands}apply\napply --diff"
    run("env", f"--chdir={directory.parent}", "bash", "-ec", script)
    assert not pod.execute("ls", "-A", "/dev/shm"), "the secret was left in the pod"
    return (directory / "gallery.secret").read_text().strip()
