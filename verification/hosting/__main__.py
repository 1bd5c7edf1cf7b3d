"""Follows the manual's pages for hosting providers with real proxies and OpenTofu, and checks them with real requests.

    python3 verification/hosting TRELLIS members balancer proxies opentofu

The script runs in namespaces that have only a loopback interface, so the addresses of the manual need no changes.
Requires Linux, root, `ip`, `curl` and `openssl`. `.ci/step` installs the other programs, and adds them to PATH.
"""

import argparse
import contextlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.harness import Stuck
from verification.hosting import members, opentofu, proxies
from verification.hosting.machine import Machine, set_up_network, unroutable_attempts
from verification.relays.machines import Failure, require
from verification.relays.network import enter_isolation

SCENARIOS = {
    "members": members.host_a_member,
    "balancer": proxies.balance_all_services,
    "proxies": proxies.serve_a_website,
    "opentofu": opentofu.manage_users,
}


def passes(scenario: str, binary: Path, directory: Path) -> bool:
    print(f"--- {scenario}", flush=True)
    directory.mkdir()
    earlier_attempts = unroutable_attempts()
    try:
        with contextlib.closing(Machine(binary, directory)) as machine:
            SCENARIOS[scenario](machine)
        require(unroutable_attempts() == earlier_attempts, "a program tried to contact another machine")
    except (Failure, Stuck, OSError, subprocess.TimeoutExpired) as failure:
        for log in [*directory.glob("cluster/*.log"), *directory.glob("*.log")]:
            print(f"--- {log.name}\n{log.read_text(errors='replace')[-1500:]}")
        print(f"FAIL {scenario}: {failure}", flush=True)
        return False
    print(f"PASS {scenario}", flush=True)
    return True


def main() -> int:
    parser = argparse.ArgumentParser("hosting", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=Path, help="the trellis binary")
    parser.add_argument("scenarios", nargs="+", choices=SCENARIOS)
    arguments = parser.parse_args()
    if os.geteuid() != 0 or not arguments.binary.is_file():
        parser.error("run this as root, with the path of the binary")
    enter_isolation()
    with tempfile.TemporaryDirectory(prefix="trellis-hosting-") as directory:
        set_up_network(Path(directory))
        results = [passes(name, arguments.binary.resolve(), Path(directory, name)) for name in arguments.scenarios]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
