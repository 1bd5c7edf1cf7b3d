"""An isolated Internet with servers, and with homes behind routers that translate addresses.

The process must be in new network and mount namespaces. Its own network namespace holds the bridge between the sites.
"""

import os
import subprocess
import sys

UPLINK_MBIT = 20
# All homes use the same private addresses, as real ones often do.
ROUTER_ADDRESS, HOME_ADDRESS = "192.168.1.1", "192.168.1.10"
ROUTER_RULES = """
table ip router {
    chain outbound { type nat hook postrouting priority srcnat; oifname "wan" masquerade random; }
    chain ports { type nat hook prerouting priority dstnat; }
    chain input { type filter hook input priority filter; iifname "wan" drop; }
}
"""


def enter_isolation() -> None:
    """Restarts this script in new namespaces. Nodes dial the addresses of their peers, so no real network may be reachable."""
    if not os.environ.get("NETWORK_ISOLATED"):
        namespaces = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
        environment = {"PATH": os.environ["PATH"], "NETWORK_ISOLATED": "1"}
        os.execvpe(namespaces[0], [*namespaces, sys.executable, "-B", *sys.argv], environment)


def run(command: str, namespace: str | None = None, stdin: str | None = None) -> None:
    prefix = ["ip", "netns", "exec", namespace] if namespace else []
    subprocess.run([*prefix, *command.split()], input=stdin, text=True, check=True)


class Internet:
    """The sites. Each machine is a network namespace with the machine's name."""

    def __init__(self) -> None:
        self._sites = 0
        run("mount -t tmpfs tmpfs /run")  # Hides the names of the namespaces from the host.
        run("ip link add name internet up type bridge")

    def add_server(self, name: str) -> str:
        """Returns its public address."""
        self._sites += 1
        address = f"203.0.113.{self._sites}"
        self._add_namespace(name)
        run(f"ip link add name {name} master internet up type veth peer name wan netns {name}")
        run(f"ip address add {address}/24 dev wan", name)
        run("ip link set wan up", name)
        return address

    def add_home(self, name: str) -> None:
        """Adds a machine behind a router that has a slow uplink, and drops all incoming connections."""
        router = f"{name}-nat"
        self.add_server(router)
        self._add_namespace(name)
        run(f"ip link add name lan up type veth peer name eth0 netns {name}", router)
        run(f"ip address add {ROUTER_ADDRESS}/24 dev lan", router)
        run("sysctl -qw net.ipv4.ip_forward=1", router)
        run("nft -f -", router, ROUTER_RULES)
        run(f"tc qdisc add dev wan root tbf rate {UPLINK_MBIT}mbit burst 32k latency 100ms", router)
        run(f"ip address add {HOME_ADDRESS}/24 dev eth0", name)
        run("ip link set eth0 up", name)
        run(f"ip route add default via {ROUTER_ADDRESS}", name)

    def forward_port(self, home: str) -> None:
        run(f"nft add rule ip router ports iifname wan tcp dport 3901 dnat to {HOME_ADDRESS}", f"{home}-nat")

    def set_connected(self, server: str, is_connected: bool) -> None:
        """The packets of a disconnected server vanish, as after a power failure."""
        run(f"ip link set dev {server} {'master internet' if is_connected else 'nomaster'}")

    def _add_namespace(self, name: str) -> None:
        run(f"ip netns add {name}")
        run("ip link set lo up", name)
