"""Checks that upgraded nodes reject a peer whose release is too old, and report it with the next step.

    python3 verification/upgrades/old_peer.py OLD-TRELLIS NEW-TRELLIS

The exit status is 1 if the cluster broke a guarantee, and 2 if it got stuck.
"""

import functools
import sys
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.upgrades.client import Client, Request
from verification.upgrades.nodes import Node, Violation, run_check, until
from verification.upgrades.old_cluster import OldCluster

# The number of digits by which messages name a node.
SHORT_ID = 16


def version_problems(status: Any) -> list[Any]:
    return [problem for problem in status["overall"]["problems"] if problem["code"] == "node-too-old"]


def check_report(node: Node, old_node: Node) -> None:
    def status_with_problem() -> Any:
        node.check_alive()
        status = node.query("status")
        return status if status and version_problems(status) else None

    status = until(f"{node} reports node-too-old", status_with_problem)
    name = old_node.id[:SHORT_ID]
    problems = version_problems(status)
    if len(problems) != 1 or name not in problems[0]["summary"] or "upgrade" not in problems[0]["action"]:
        raise Violation(f"{node} must name only {old_node}, and advise an upgrade: {problems}")
    if len(status["older_nodes"]) != 1 or name not in status["older_nodes"][0]:
        raise Violation(f"older_nodes of {node} must name only {old_node}: {status['older_nodes']}")
    if any(peer["id"] == old_node.id and peer["state"] == "connected" for peer in status["nodes"]):
        raise Violation(f"{node} is connected to {old_node}")


def has_no_report(node: Node) -> bool:
    status = node.query("status")
    return bool(status) and not status["older_nodes"] and not version_problems(status)


def check(cluster: OldCluster) -> None:
    cluster.create()
    client = Client(cluster)
    *upgraded, old_node = cluster.nodes
    client.send(old_node, Request("PUT", "/photos")).expect(200)
    client.send(old_node, Request("PUT", "/photos/before", body=b"before")).expect(200)

    for node in upgraded:
        node.stop()
    for node in upgraded:
        node.start(cluster.new)
    for node in upgraded:
        check_report(node, old_node)
    # The upgraded nodes are a majority, and the old node is not.
    client.send(upgraded[0], Request("PUT", "/photos/after", body=b"after")).expect(200)
    client.send_once(old_node, Request("GET", "/photos/after")).expect(503)

    cluster.switch(old_node, cluster.new)
    for node in cluster.nodes:
        until(f"{node} reports no old node", functools.partial(has_no_report, node))
        for key in ("before", "after"):
            client.send(node, Request("GET", f"/photos/{key}")).expect(200, body=key.encode())


if __name__ == "__main__":
    sys.exit(run_check(OldCluster, check, __doc__, "an old node is rejected and reported until it is upgraded"))
