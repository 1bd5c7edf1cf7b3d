"""Follows the main pages of the guide as a new user would, and runs their commands as they are written.

    python3 verification/guide TRELLIS AWS

The machines are isolated namespaces, with stand-ins for sudo, systemctl, docker and the notification service. Requires Linux, root,
overlayfs, `ip`, `curl` and `openssl`. The exit status is 1 if a step fails.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.guide.containers import start_container
from verification.guide.hosts import Host
from verification.guide.pages import REPOSITORY, Section, fill
from verification.harness import Process, Stuck
from verification.relays.machines import Failure, find, require, wait_until
from verification.relays.network import Internet, enter_isolation, run

CLUSTER, BACKUP, SCHEDULE = "deploy/cluster.md", "operate/backup.md", "operate/backup-schedule.md"
NAME = "s3.example.org"
TRUST = "export CURL_CA_BUNDLE=fullchain.pem AWS_CA_BUNDLE=fullchain.pem\n"
PICTURE, ITEM = "photos/2026/cat.jpg", "photos/album?sort_key=title"
INVITATION = r"trellis join (\S+) --"


def created_key(output: str) -> dict[str, str]:
    return {"KEY": find(r"access key +(\S+)\nsecret", output), "SECRET": find(r"\nsecret +(\S+)", output)}


def status(host: Host) -> Any:
    return json.loads(host.attempt("sudo trellis status --json").stdout)


def labels(output: str) -> list[str]:
    """The first word of each line of a status, before its table of nodes."""
    return [line.split()[0] for line in output.partition("\nNODE")[0].splitlines() if line[:1].isalpha()]


def require_sample(output: str, sample: str) -> None:
    """Checks that the output has the lines of the manual's sample, apart from their IDs and numbers."""
    lines, expected = (re.sub(r"TK[0-9A-F]+|[0-9a-f]{8,}|\d+| ", "", text).splitlines() for text in (output, sample))
    missing = [line for line in expected if line not in lines and line != "..."]
    require(not missing, f"the manual shows output that the command does not print: {missing}")


class Journey:
    """The life of one cluster. Each step builds on the previous ones."""

    def __init__(self, binary: Path, aws: Path, directory: Path) -> None:
        self.aws, self.directory, self.internet = aws, directory, Internet()
        self.hosts: list[Host] = []
        self.first_key: dict[str, str] = {}
        self.friends_key: dict[str, str] = {}
        self.archive = directory / "trellis-0-linux-test.tar.gz"
        self.pack(binary)
        self.laptop = self.add_host("laptop")
        self.home, self.office, self.garden = (self.install(name) for name in ("home", "office", "garden"))

    def pack(self, binary: Path) -> None:
        """Writes the parts of a release that the installation uses. A link saves compressing the binary."""
        mounted, link = self.directory / "binary", self.directory / "link"
        mounted.touch()
        run(f"mount --bind -o ro {binary} {mounted}")
        link.symlink_to(mounted)
        with tarfile.open(self.archive, "w:gz") as archive:
            archive.add(link, "trellis/bin/trellis")
            for unit in (REPOSITORY / "deploy").glob("trellis*"):
                archive.add(unit, f"trellis/share/doc/trellis/deploy/{unit.name}")

    def add_host(self, name: str, disk: str = "usb") -> Host:
        (self.directory / disk).mkdir(exist_ok=True)
        self.hosts.append(Host(self.internet, self.directory / name, self.directory / disk, self.aws))
        return self.hosts[-1]

    def install(self, name: str) -> Host:
        host = self.add_host(name)
        shutil.copy(self.archive, host.home)
        (commands,) = Section("deploy/install.md", "Other Linux distributions").blocks()
        host.run(commands)
        return host

    def follow(self, section: Section, hosts: dict[str, Host], values: dict[str, str]) -> str:
        """Runs each command on its machine, confirms its prompt, and returns the last output."""
        output = ""
        for command, machine in section.steps():
            output = hosts[machine].run(fill(command, values), typed="y")
            if " invite" in command:
                values["LINE"] = find(INVITATION, output)
        return output

    def require_tolerance(self, host: Host, without_stopping: int, without_data_loss: int) -> None:
        tolerance = status(host)["protection"]["tolerance"]
        actual = tolerance["without_stopping"]["nodes"], tolerance["without_data_loss"]["nodes"]
        require(actual == (without_stopping, without_data_loss), tolerance["summary"])

    def send(self, host: Host, key: dict[str, str], path: str, method: str = "GET", body: str = "") -> str:
        service, port = ("k2v", 3905) if path == ITEM else ("s3", 3900)
        options = f"--request {method} --aws-sigv4 aws:amz:us-east-1:{service} --header x-amz-content-sha256:UNSIGNED-PAYLOAD"
        options += f" --data {body}" if body else " --header accept:application/octet-stream"
        return host.attempt(fill(f"curl --silent --user KEY:SECRET {options} 'http://127.0.0.1:{port}/{path}'", key)).stdout

    def add_picture_and_item(self, host: Host, key: dict[str, str]) -> None:
        for path in PICTURE, ITEM:
            self.send(host, key, path, "PUT", "cat")
        self.require_picture_and_item(host, key)

    def require_picture_and_item(self, host: Host, key: dict[str, str]) -> None:
        for path in PICTURE, ITEM:
            content = self.send(host, key, path)
            require(content == "cat", f"{host.name} returns {content!r} for {path}")

    def delete_picture(self, host: Host, key: dict[str, str]) -> None:
        self.send(host, key, PICTURE, "DELETE")
        require("NoSuchKey" in self.send(host, key, PICTURE), "the object was not deleted")

    def enable_k2v(self, host: Host) -> None:
        (lines,) = Section("use/k2v.md", "Enable K2V").blocks("toml")
        host.append("/etc/trellis/trellis.toml", lines)
        host.run("sudo systemctl restart trellis")
        wait_until("the node serves", lambda: host.attempt("curl --fail 127.0.0.1:3905/health").returncode == 0)

    def require_complete_backup(self, host: Host, trellis: str = "sudo trellis") -> None:
        (record,) = json.loads(host.run(f"{trellis} backup list --json"))
        require(record["complete_as_of_ms"], "the scheduled backup is incomplete")

    def require_objects(self, host: Host) -> None:
        require(self.send(host, self.first_key, "photos/hello.txt") == "hello\n", f"{host.name} lacks the first object")
        require(self.send(host, self.friends_key, "friend-files/notes.txt") == "notes", "the friend's file is missing")
        require("AccessDenied" in self.send(host, self.friends_key, "photos/hello.txt"), "the friend can read photos")

    def start_one_machine(self) -> None:
        for block in Section(CLUSTER, "Start the first machine").blocks():
            self.home.run(block)
        credentials = self.home.path("/etc/trellis/credentials.env").read_text()
        self.first_key = {"KEY": find(r"KEY_ID=(\S+)", credentials), "SECRET": find(r"ACCESS_KEY=(\S+)", credentials)}

    def grow_to_three_machines(self) -> None:
        hosts = {"the first machine": self.home, "the second machine": self.office, "the third machine": self.garden}
        self.follow(Section(CLUSTER, "Grow to three machines"), hosts, {})
        self.require_tolerance(self.home, 1, 1)
        page = Section("operate/monitoring.md")
        (command,), (sample,) = page.blocks(), page.blocks("text")
        require(set(labels(sample)) <= set(labels(self.home.run(command))), "the sample of the status is outdated")

    def enable_https(self) -> None:
        self.home.run(
            f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN={NAME} "
            f"-addext subjectAltName=DNS:{NAME} -out fullchain.pem -keyout privkey.pem"
        )
        shutil.copy(self.home.home / "fullchain.pem", self.laptop.home)
        self.laptop.append("/etc/hosts", f"{self.home.address} {NAME}")
        page = Section("deploy/tls.md", "Configure a certificate")
        (copy, check), (lines,) = page.blocks(), page.blocks("toml")
        self.home.run(copy)
        self.home.append("/etc/trellis/trellis.toml", lines)
        self.home.run(page.inline("sudo -u trellis"))
        self.home.run(page.inline("sudo systemctl"))
        wait_until("HTTPS is served", lambda: self.laptop.attempt(TRUST + check).returncode == 0)

    def add_notifications(self) -> None:
        command = self.laptop.command(os.path.realpath(sys.executable), str(Path(__file__).with_name("receiver.py")))
        log = self.directory / "notifications"
        Process(command, log)
        wait_until("the notification service listens", lambda: "listening" in log.read_text())
        blocks = Section("operate/notifications.md").blocks()
        for block, request in zip(blocks, ["POST /topic", "GET /ping"], strict=True):
            self.home.run(block, typed=f"http://{self.laptop.address}{request.split()[1]}")
            require(request in log.read_text(), f"the service received no {request}")

    def share_a_bucket(self) -> None:
        on_node, on_laptop = Section("use/sharing.md", "Give a friend a bucket").blocks()
        self.friends_key = created_key(self.home.run(on_node))
        self.laptop.save("notes.txt", "notes")
        self.laptop.run(TRUST + fill(on_laptop, self.friends_key))
        self.require_objects(self.garden)

    def back_up(self) -> None:
        self.enable_k2v(self.home)
        self.add_picture_and_item(self.home, self.first_key)
        page = Section(BACKUP, "Back up every night")
        (command,), (sample,) = page.blocks(), page.blocks("text")
        require_sample(self.home.run(command), sample)
        self.require_complete_backup(self.home)
        self.home.run(page.inline("sudo install"))
        for section in Section(BACKUP, "Check the backup"), Section(SCHEDULE, "Weekly or by hand"):
            self.home.run(section.blocks()[0])

        names = ["trellis/backup.conf", "trellis/backup.key", "systemd/system/trellis-snapshot.service.d/repository.conf"]
        files = {path: path.read_text() for path in (self.home.path(f"/etc/{name}") for name in names)}
        self.home.run(command)
        self.add_and_stop_a_destination()
        require(all(path.read_text() == text for path, text in files.items()), "a repeated setup has replaced a file")

    def add_and_stop_a_destination(self) -> None:
        page = Section(SCHEDULE, "Add a destination")
        (command,), (sample,) = page.blocks(), page.blocks("text")
        self.home.path("/mnt/nas").mkdir()
        require_sample(self.home.run(command), sample)
        first, second = status(self.home)["backups"]
        require(first["complete_as_of_ms"] and second["complete_as_of_ms"], "a destination has no complete run")
        timer = f"trellis-snapshot@{second['name']}.timer"
        require(self.home.run(f"sudo systemctl is-enabled {timer}").strip() == "enabled", "the second timer is not enabled")
        (stop,) = Section(SCHEDULE, "Change the destination").blocks()
        drop_ins = f"/etc/systemd/system/trellis-snapshot@{second['name']}.service.d"
        self.home.append(f"{drop_ins}/override.conf", "[Service]\nExecStartPost=\n")
        self.home.run(stop.replace(first["destination"], second["destination"]))
        left = [path.name for path in self.home.path(drop_ins).iterdir()]
        require(left == ["override.stopped"], f"the next destination would inherit {left}")
        require(self.home.run(f"sudo systemctl is-enabled {timer}").strip() == "disabled", "the second timer is still enabled")
        self.require_complete_backup(self.home)

    def restore_objects(self) -> None:
        self.delete_picture(self.home, self.first_key)
        page = Section(BACKUP, "Restore objects")
        listing, to_node, to_directory = page.blocks()
        listing_sample, sample = page.blocks("text")
        require_sample(self.home.run(listing), listing_sample)
        self.home.run(to_node, typed="n", status=1)
        require_sample(self.home.run(to_node, typed="y"), sample)
        self.require_picture_and_item(self.home, self.first_key)
        self.home.run(to_directory)
        require((self.home.home / "files/photos/hello.txt").read_text() == "hello\n", "the restored file differs")

    def lose_a_node(self) -> None:
        old_id = status(self.garden)["id"][:16]
        self.garden.destroy()
        wait_until("the status reports the loss", lambda: status(self.home)["overall"]["state"] == "degraded")
        self.require_objects(self.office)
        page = Section("operate/replace-a-node.md", "Replace with one command")
        require(old_id in self.home.run(page.inline("sudo trellis status"), status=3), "the status omits the node's ID")
        self.garden = self.install("garden2")
        self.follow(page, {"a healthy node": self.home, "the new machine": self.garden}, {"OLD_ID": old_id})
        self.require_tolerance(self.garden, 1, 1)
        self.require_objects(self.garden)

    def restore_the_cluster(self) -> None:
        for host in self.home, self.office, self.garden:
            host.destroy()
        old, self.home = self.home, self.install("new-home")
        shutil.copy(old.home / "backup.key", self.home.home)
        page = Section(BACKUP, "Restore a cluster")
        (restore, resume), (sample,) = page.blocks(), page.blocks("text")
        self.home.run(page.inline("sudo trellis up"))
        self.enable_k2v(self.home)
        require_sample(self.home.run(restore), sample)
        self.home.run("sudo systemctl restart trellis && sudo trellis wait")
        require(self.first_key["KEY"] in self.home.run("sudo trellis key show first"), "`first` is another key")
        credentials = self.home.path("/etc/trellis/credentials.env").read_text()
        require(all(value in credentials for value in self.first_key.values()), "credentials.env has another key")
        self.require_objects(self.home)
        self.require_picture_and_item(self.home, self.first_key)
        self.home.run(resume, typed="n", status=1)
        self.home.run(resume, typed="y")
        self.home.run("sudo systemctl start trellis-snapshot")
        self.require_complete_backup(self.home)

    def grow_to_two_machines(self) -> None:
        self.office = self.install("new-office")
        hosts = {"the first machine": self.home, "the second machine": self.office}
        self.follow(Section(CLUSTER, "Two machines"), hosts, {})
        self.require_tolerance(self.home, 0, 1)

    def lose_one_of_two(self) -> None:
        lost = status(self.home)["id"][:8]
        self.home.destroy()
        wait_until("requests stop", lambda: status(self.office)["overall"]["state"] == "unavailable")
        (block,) = Section("operate/disaster-recovery.md", "Force a layout").blocks()
        # The option saves waiting for a minute.
        preview = self.office.run(block.replace("0123abcd --lost 4567cdef", f"{lost} --allow-recently-seen"))
        self.office.run("sudo " + find(r"(trellis layout force .*--yes-lose-data[^`\n]*)", preview))
        wait_until("requests resume", lambda: self.send(self.office, self.first_key, "photos/hello.txt") == "hello\n")
        self.require_objects(self.office)

    def back_up_and_restore_a_container(self) -> None:
        key = {"KEY": "app", "SECRET": "secret-of-the-app"}
        variables = {"TRELLIS_ACCESS_KEY_ID": key["KEY"], "TRELLIS_SECRET_ACCESS_KEY": key["SECRET"]}
        variables |= {"TRELLIS_BUCKETS": "photos", "TRELLIS_K2V_LISTEN": "0.0.0.0:3905"}
        set_up, restore = Section(BACKUP, "In a container").blocks()
        old, new = (self.add_host(name, "nas-usb") for name in ("nas", "new-nas"))
        start_container(old, self.directory / "binary", variables)
        self.add_picture_and_item(old, key)
        old.run(find(r"(?m)^0 2 \* \* \* (.*)", old.run(set_up)))
        self.require_complete_backup(old, "docker exec trellis trellis")
        self.delete_picture(old, key)
        _, to_node, _ = Section(BACKUP, "Restore objects").blocks()
        old.run(to_node.replace("sudo", "docker exec -it trellis"), typed="y")
        self.require_picture_and_item(old, key)

        old.destroy()
        new.save("backup.key", (old.home / "backup.key").read_text())
        start_container(new, self.directory / "binary", variables)
        new.run(restore)
        self.require_picture_and_item(new, key)

    def declare_keys_in_a_container(self) -> None:
        host, owner = self.add_host("server"), {"KEY": "app", "SECRET": "secret-of-the-app"}
        variables = {"TRELLIS_ACCESS_KEY_ID": owner["KEY"], "TRELLIS_SECRET_ACCESS_KEY": owner["SECRET"]}
        start_container(host, self.directory / "binary", variables)
        page = Section("deploy/containers.md", "Declare buckets, keys and policies")
        (declaration,), (commands,) = page.blocks("toml"), page.blocks()
        host.run("mkdir cluster")
        host.save("cluster/cluster.toml", declaration)
        # The exit status of --diff is 2 if there are changes, and 0 afterwards.
        output = host.run(commands.replace("apply --diff", "apply --diff || test $? = 2") + "apply\napply --diff")
        gallery = {"KEY": "gallery", "SECRET": (host.home / "cluster/gallery.secret").read_text().strip()}
        self.send(host, owner, PICTURE, "PUT", "cat")
        require(self.send(host, gallery, PICTURE) == "cat", "the declared key cannot read")
        require("AccessDenied" in self.send(host, gallery, PICTURE, "PUT", "dog"), "the declared key can write")
        require(gallery["SECRET"] not in output, "the secret was printed")
        require(not any(host.path("/dev/shm").iterdir()), "the secret was left in the container")


STEPS = (
    Journey.start_one_machine,
    Journey.grow_to_three_machines,
    Journey.enable_https,
    Journey.add_notifications,
    Journey.share_a_bucket,
    Journey.back_up,
    Journey.restore_objects,
    Journey.lose_a_node,
    Journey.restore_the_cluster,
    Journey.grow_to_two_machines,
    Journey.lose_one_of_two,
    Journey.back_up_and_restore_a_container,
    Journey.declare_keys_in_a_container,
)


def run_steps(journey: Journey) -> int:
    try:
        for step in STEPS:
            print(f"--- {step.__name__.replace('_', ' ')}", flush=True)
            step(journey)
    except (Failure, Stuck, subprocess.TimeoutExpired) as failure:
        for host in journey.hosts:
            if (log := host.path("/var/log/trellis.service")).exists():
                print(f"--- {host.name}\n{log.read_text()[-1500:]}")
        print(f"FAIL {step.__name__}: {failure}")
        return 1
    for host in journey.hosts:
        host.destroy()
    print("All checks passed.")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser("guide", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=Path, help="the trellis binary")
    parser.add_argument("aws", type=Path, help="the AWS CLI, version 1.29 or later")
    arguments = parser.parse_args()
    if os.geteuid() != 0 or not arguments.binary.is_file() or not arguments.aws.is_file():
        parser.error("run this as root, with the paths of both programs")
    enter_isolation()
    with tempfile.TemporaryDirectory(prefix="trellis-guide-") as directory:
        run(f"mount -t tmpfs -o mode=755 tmpfs {directory}")
        try:
            return run_steps(Journey(arguments.binary.resolve(), arguments.aws.absolute(), Path(directory)))
        finally:
            # Processes can still use it. They end with the namespaces.
            run(f"umount --lazy {directory}")


if __name__ == "__main__":
    sys.exit(main())
