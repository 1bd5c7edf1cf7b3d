"""Follows docs/deploy/relays.md with three homes behind NAT, in isolated network namespaces.

    python3 verification/relays TRELLIS

Requires Linux, root, `ip`, `tc`, `nft` and `curl`. The exit status is 1 if a check fails. Durations and the throughput are
printed, but not checked.
"""

import argparse
import filecmp
import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.harness import Stuck
from verification.relays.machines import Failure, Machine, find, from_manual, require, wait_until
from verification.relays.network import UPLINK_MBIT, Internet, enter_isolation

LARGE_BYTES = 48 << 20
PAIRS = ("garden-home", "garden-office", "home-office")
INVITATION = r"trellis join (\S+) --zone"


class Scenario:
    """One cluster, and the steps of its life. Each step builds on the previous ones."""

    def __init__(self, binary: Path, directory: Path) -> None:
        self.binary, self.directory, self.internet = binary, directory, Internet()
        self.machines: list[Machine] = []
        self.key, self.large, self.small = "", directory / "large", directory / "small"
        self.small.write_bytes(os.urandom(200_000))
        self.relay_address = self.internet.add_server("relay")
        self.relay = self.machine("relay")
        self.home, self.office, self.garden = (self.add_home(name) for name in ("home", "office", "garden"))

    def machine(self, name: str) -> Machine:
        self.machines.append(Machine(self.binary, self.directory / name))
        return self.machines[-1]

    def add_home(self, name: str) -> Machine:
        self.internet.add_home(name)
        return self.machine(name)

    def homes(self) -> list[Machine]:
        return [self.home, self.office, self.garden]

    def invite(self) -> str:
        return find(INVITATION, self.relay.node.run(*from_manual("invite")))

    def writes(self, machine: Machine) -> bool:
        return machine.request(self.key, f"photos/from-{machine.name}", "--upload-file", self.small)

    def upload_large(self, name: str) -> None:
        self.large.write_bytes(os.urandom(LARGE_BYTES))
        start = time.monotonic()
        require(self.home.request(self.key, f"photos/{name}", "--upload-file", self.large), "the upload failed")
        percent = 100 * LARGE_BYTES * 8 / (time.monotonic() - start) / (UPLINK_MBIT * 1e6)
        print(f"uploaded {LARGE_BYTES >> 20} MiB at {percent:.1f}% of an uplink of {UPLINK_MBIT} Mbit/s", flush=True)

    def download_large(self, machine: Machine, name: str) -> None:
        copy = self.directory / "copy"
        require(machine.request(self.key, f"photos/{name}", "--output", copy), f"{machine.name} cannot download")
        require(filecmp.cmp(self.large, copy, shallow=False), f"{machine.name} returned other content")

    def await_tolerance(self, machines: list[Machine], failures: int) -> None:
        def is_stated(machine: Machine) -> bool:
            status = machine.status()
            tolerated = status["protection"]["tolerance"]["without_stopping"]
            return bool(status["overall"]["state"] == "healthy" and tolerated == {"nodes": failures, "zones": failures})

        wait_until(f"all nodes are healthy, and tolerate {failures} failures", lambda: all(map(is_stated, machines)))

    def await_links(self, machines: list[Machine], relay: str, standby: set[str]) -> None:
        expected = dict.fromkeys(PAIRS, ({relay}, standby))
        wait_until(
            f"all links use {relay}, with standby relays {sorted(standby)}",
            lambda: all(machine.relayed_links() == expected for machine in machines),
        )

    def create_cluster(self) -> None:
        up = "up --zone relay --machines 4 --address relay.example.org"
        values = {"LINE": find(INVITATION, self.relay.start(from_manual(up, {"relay.example.org": self.relay_address})))}
        for machine in self.homes():
            confirmation = ["--yes"] if machine is self.garden else []
            machine.start(from_manual(f"join LINE --zone {machine.name}", values) + confirmation)
        self.relay.node.run(*from_manual("layout assign relay --gateway"))
        self.relay.node.run(*from_manual("layout apply --wait"))
        self.await_links(self.machines, "relay", set())
        self.await_tolerance(self.machines, 0)
        print(self.home.node.run("status"))
        credentials = (self.relay.directory / "credentials.env").read_text()
        self.key = ":".join(find(rf"AWS_{name}=(\S+)", credentials) for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY"))

    def serve_large_objects(self) -> None:
        require(self.home.request(self.key, "photos", "--request", "PUT"), "the bucket was not created")
        self.upload_large("first")
        self.download_large(self.office, "first")

    def keep_the_only_relay(self) -> None:
        done = self.home.node.attempt("node", "revoke", "relay", "--yes")
        require(done.returncode == 1 and "no relay" in done.stderr, f"the only relay was revoked: {done.stderr}")

    def replace_node(self) -> None:
        old_id = self.garden.status()["id"]
        self.garden.kill()
        self.garden = self.add_home("garden2")
        self.garden.start([*from_manual("join LINE --replace garden", {"LINE": self.invite()}), "--yes"])
        self.garden.node.run(*from_manual("wait"))
        forget = from_manual("node forget OLD_ID", {"OLD_ID": old_id})
        wait_until("the old node is forgotten", lambda: self.garden.node.attempt(*forget).returncode == 0)
        wait_until("the new node has the data", lambda: self.garden.status()["storage"]["blocks_bytes"] >= LARGE_BYTES)
        self.download_large(self.garden, "first")

    def add_second_relay(self) -> None:
        values = {"LINE": self.invite(), "relay2.example.org": self.internet.add_server("relay2")}
        second = self.machine("relay2")
        output = second.start(from_manual("join LINE --zone relay2 --address relay2.example.org", values))
        second.node.run(*from_manual("layout assign ID --gateway", {"ID": find(r"as node (\w+)", output)}))
        second.node.run(*from_manual("layout apply --wait"))
        self.await_tolerance([*self.homes(), self.relay, second], 1)

    def lose_a_relay_during_an_upload(self) -> None:
        def sent_bytes() -> int:
            return sum(link["sent_bytes"] for link in self.home.status()["links"])

        before = sent_bytes()
        with ThreadPoolExecutor() as pool:
            upload = pool.submit(self.upload_large, "second")
            wait_until("the upload is in progress", lambda: upload.done() or sent_bytes() > before + LARGE_BYTES // 8)
            self.internet.set_connected("relay", False)
            upload.result()
        self.await_links(self.homes(), "relay2", set())
        require(all(map(self.writes, self.homes())), "a site cannot write through the second relay")
        self.download_large(self.garden, "second")
        self.internet.set_connected("relay", True)
        self.await_tolerance(self.homes(), 1)

    def revoke_a_running_node(self) -> None:
        def is_isolated() -> bool:
            return all(node["state"] != "connected" for node in self.office.status()["nodes"])

        self.home.node.run("node", "revoke", "office", "--yes")
        wait_until("the revoked node has no connection", is_isolated)
        wait_until("the other sites write", lambda: self.writes(self.home) and self.writes(self.garden))
        require(not self.writes(self.office), "the revoked node can write")
        require(is_isolated(), "the revoked node has connected again")
        wait_until("only their link is relayed", lambda: list(self.relay.relayed_links()) == ["garden-home"])

    def return_to_direct_connections(self) -> None:
        self.internet.forward_port("home")
        remaining = [self.home, self.garden]
        wait_until("no link is relayed", lambda: not any(machine.relayed_links() for machine in remaining))
        for relay in "relay", "relay2":
            self.internet.set_connected(relay, False)
        wait_until("the sites write without any relay", lambda: all(map(self.writes, remaining)))


STEPS = (
    Scenario.create_cluster,
    Scenario.serve_large_objects,
    Scenario.keep_the_only_relay,
    Scenario.replace_node,
    Scenario.add_second_relay,
    Scenario.lose_a_relay_during_an_upload,
    Scenario.revoke_a_running_node,
    Scenario.return_to_direct_connections,
)


def run_steps(scenario: Scenario) -> int:
    try:
        for step in STEPS:
            print(f"--- {step.__name__.replace('_', ' ')}", flush=True)
            step(scenario)
    except (Failure, Stuck, subprocess.TimeoutExpired) as failure:
        for machine in scenario.machines:
            if machine.log.exists():
                print(f"--- {machine.name}\n{machine.log.read_text()[-3000:]}\n{machine.node.attempt('status').stdout}")
        print(f"FAIL {failure}")
        return 1
    finally:
        for machine in scenario.machines:
            machine.kill()
    print("All checks passed.")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser("relays", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=Path, help="the trellis binary")
    binary = parser.parse_args().binary.resolve()
    if os.geteuid() != 0 or not binary.is_file():
        parser.error("run this as root, with the path of the binary, such as target/debug/trellis")
    enter_isolation()
    with tempfile.TemporaryDirectory(prefix="trellis-relays-") as directory:
        return run_steps(Scenario(binary, Path(directory)))


if __name__ == "__main__":
    sys.exit(main())
