"""A newly installed Linux machine, on which commands run in a shell."""

import os
import pty
import shlex
import signal
import subprocess
import sys
from pathlib import Path

from verification.relays.machines import TIMEOUT_S, require
from verification.relays.network import Internet

# Only these directories differ between machines. `systemctl` is the stand-in from this directory.
SETUP = """
hostname "$(basename "$0" .layers)"
mkdir "$0/upper" "$0/work"
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$0/upper,workdir=$0/work" /etc
rm -rf /etc/trellis /etc/default/trellis /etc/systemd/system /etc/hosts && mkdir -p /etc/systemd/system
sed -i /^trellis:/d /etc/passwd /etc/group /etc/*shadow
echo '127.0.0.1 localhost' >/etc/hosts
for directory in /run /var/lib /var/log /usr/local/bin /usr/local/share /mnt; do
  mount -t tmpfs -o mode=755 tmpfs "$directory"
done
mkdir -p /run/systemd/system /run/bin /mnt/usb
mount --bind "$1" /mnt/usb
printf '%s' "$2" >/run/bin/sudo && printf '%s' "$3" >/run/bin/systemctl && printf '%s' "$4" >/run/bin/aws
chmod 755 /run/bin/*
echo ready && exec sleep infinity
"""
# Like sudo, this resets the environment.
SUDO = """#!/bin/sh
user=root
if [ "$1" = -u ]; then user=$2 && shift 2; fi
exec setpriv --reuid "$user" --regid "$user" --clear-groups --inh-caps=-all env -i PATH="$PATH" HOME="$HOME" "$@"
"""
# Commands run as an ordinary user, so that a missing `sudo` fails. The capabilities let its stand-in change the user.
USER_ID = 23456
CAPABILITIES = ["--inh-caps=+setuid,+setgid", "--ambient-caps=+setuid,+setgid"]
AS_USER = ["setpriv", f"--reuid={USER_ID}", f"--regid={USER_ID}", "--clear-groups", *CAPABILITIES]
PATH = "/run/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def launcher(*command: str | Path) -> str:
    return f'#!/bin/sh\nexec {shlex.join(map(str, command))} "$@"\n'


class Host:
    """Network and mount namespaces. All hosts have the same disk at /mnt/usb."""

    def __init__(self, internet: Internet, home: Path, disk: Path, aws: Path) -> None:
        self.name, self.home = home.name, home
        self.address = internet.add_server(self.name)
        self._internet = internet
        home.mkdir()
        os.chown(home, USER_ID, USER_ID)
        layers = home.with_suffix(".layers")
        layers.mkdir()
        systemctl = launcher(os.path.realpath(sys.executable), "-IBS", Path(__file__).with_name("systemctl.py"))
        client = launcher("setpriv", "--reuid=0", aws)  # It can be installed below a private directory.
        setup = ["sh", "-ec", SETUP, str(layers), str(disk), SUDO, systemctl, client]
        namespaces = ["ip", "netns", "exec", self.name, "unshare", "--uts"]
        self._holder = subprocess.Popen([*namespaces, *setup], stdout=subprocess.PIPE)
        require(self._holder.stdout and self._holder.stdout.readline(), f"cannot set up {self.name}")

    def path(self, path: str) -> Path:
        return Path(f"/proc/{self._holder.pid}/root{path}")

    def save(self, name: str, text: str) -> None:
        """Creates a file of the user."""
        (self.home / name).write_text(text)
        os.chown(self.home / name, USER_ID, USER_ID)

    def append(self, path: str, text: str) -> None:
        with self.path(path).open("a") as file:
            file.write(f"\n{text}")

    def command(self, *arguments: str) -> list[str]:
        enter = ["nsenter", f"--target={self._holder.pid}", "--net", "--mount", "--uts"]
        environment = [f"PATH={PATH}", f"HOME={self.home}", "AWS_EC2_METADATA_DISABLED=true"]
        return [*enter, "env", "-i", f"--chdir={self.home}", *environment, *arguments]

    def attempt(self, script: str, typed: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a script, with a terminal as its standard input."""
        keyboard, terminal = pty.openpty()
        try:
            os.write(keyboard, f"{typed}\n".encode())
            command = self.command(*AS_USER, "bash", "-euo", "pipefail", "-c", f"exec 2>&1\n{script}")
            return subprocess.run(
                command, stdin=terminal, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_S, check=False
            )
        finally:
            os.close(keyboard)
            os.close(terminal)

    def run(self, script: str, typed: str = "", status: int = 0) -> str:
        print(f"{self.name}$ {script.strip()}", flush=True)
        done = self.attempt(script, typed)
        print(done.stdout, flush=True)
        require(done.returncode == status, f"a command on {self.name} exited with {done.returncode}, not {status}")
        return done.stdout

    def destroy(self) -> None:
        """Cuts the power. This script is process 1, so it has inherited the node, whose CPU time counts once it is reaped."""
        self._internet.set_connected(self.name, False)
        if (file := self.path("/run/trellis.service.pid")).exists():
            node = int(file.read_text())
            os.kill(node, signal.SIGKILL)
            os.waitpid(node, 0)
            file.unlink()
