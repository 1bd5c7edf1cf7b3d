"""Uses every feature of a released version while its cluster is upgraded, partly rolled back, and upgraded again.

    python3 verification/upgrades OLD-TRELLIS NEW-TRELLIS

A feature that the old version lacks must be rejected cleanly, or work correctly, until the last node is upgraded. At
the end, a node without a role still runs the old version, and must be unable to harm data that it cannot read.

The exit status is 1 if the cluster broke a guarantee, and 2 if it got stuck or a feature was not exercised.
"""

import argparse
import contextlib
import itertools
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from operator import methodcaller
from pathlib import Path

from bystander import Bystander
from client import Client
from feature import Feature
from harness import Stuck
from keys import DisabledKeys, KeyPolicies, Sessions
from nodes import Binary, Cluster, Node, Violation, until
from objects import (
    Encryption,
    InternationalAlias,
    Items,
    LayoutChanges,
    ReadModes,
    Search,
    Shards,
)
from versions import Lifecycle, Locks, VersionLifecycle, Versions

# The pause between two steps of each client, which limits the CPU time.
STEP_INTERVAL_S = 0.5
# The longest time for which a node uses the former settings of a bucket (`limits.metadata_cache_ttl_ms`).
CACHE_TTL_S = 2.0
LOG_TAIL_LINES = 8


def concurrently(features: list[Feature], action: Callable[[Feature], object]) -> None:
    with ThreadPoolExecutor(max(len(features), 1)) as pool:
        list(pool.map(action, features))


class Run:
    """One upgrade, and the clients of all features."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.client = cluster, Client(cluster)
        self.layouts, self.shards = LayoutChanges(self.client), Shards(self.client)
        self.encryption, self.locks, self.items = Encryption(self.client), Locks(self.client), Items(self.client)
        self.bystander, self.policies = Bystander(self.client), KeyPolicies(self.client)
        kinds = (Versions, Lifecycle, VersionLifecycle, ReadModes, Search, DisabledKeys, Sessions, InternationalAlias)
        others = [self.policies, *(kind(self.client) for kind in kinds)]
        self.features: list[Feature] = [self.layouts, self.shards, self.encryption, self.locks, self.items, *others]
        self.rounds = itertools.count()

    def enabled(self) -> list[Feature]:
        return [feature for feature in self.features if feature.is_enabled]

    def execute(self) -> None:
        (first, second, third, last), old, new = self.cluster.nodes, self.cluster.old, self.cluster.new
        self.cluster.start()
        concurrently(self.features, lambda feature: feature.send(first, "PUT").expect(200))
        self.enable_features(first)
        self.switch(second, new)
        self.switch(third, new, layout_via=first)
        # The first node applies the lifecycle rules, so its old version must have done so before it is upgraded.
        self.exercise(is_old=True)
        self.switch(second, old)
        self.switch(first, new, layout_via=third)
        self.switch(last, new)
        self.exercise(is_old=False)
        self.bystander.start()
        self.switch(second, new)
        if disabled := [feature.name for feature in self.features if not feature.is_enabled]:
            raise Violation(f"these features are still rejected after the upgrade: {disabled}")
        self.shards.finish(first)
        self.cluster.wait_until_settled()
        self.bystander.check([self.locks.bucket, self.items.bucket])
        self.policies.check_bystander()
        self.verify_all()
        for node in self.cluster.nodes:
            node.stop()
        self.encryption.verify_disks()
        if unexercised := [feature.name for feature in self.features if not self.is_exercised(feature)]:
            raise Stuck(f"these features were not exercised: {unexercised}")

    def switch(self, node: Node, binary: Binary, layout_via: Node | None = None) -> None:
        """Restarts a node with another binary while clients, moves between shards and migrations are running."""
        is_switched = threading.Event()

        def run_client(feature: Feature) -> None:
            feature.advance(self.client.after(node))
            while not is_switched.wait(STEP_INTERVAL_S):
                feature.step(self.cluster.nodes[next(self.rounds) % len(self.cluster.nodes)])
            feature.step(node)
            feature.verify(node)

        if layout_via:
            self.layouts.change(layout_via)
        with ThreadPoolExecutor(1) as pool:
            clients = pool.submit(concurrently, self.enabled(), run_client)
            try:
                self.cluster.switch(node, binary)
            finally:
                is_switched.set()
            clients.result()
        self.enable_features(node)
        self.enable_features(self.client.after(node))

    def enable_features(self, node: Node) -> None:
        """Tries to enable the remaining features through this node."""

        def enable(feature: Feature) -> None:
            feature.is_enabled = feature.enable(node)
            if feature.is_enabled:
                time.sleep(CACHE_TTL_S)
                feature.step(node)

        concurrently([feature for feature in self.features if not feature.is_enabled], enable)

    def verify_all(self) -> None:
        for node in self.cluster.nodes:
            concurrently(self.enabled(), methodcaller("verify", node))

    def exercise(self, is_old: bool) -> None:
        """Continues until one version has served each feature of the old version in the mixed cluster. Some uses
        depend on timing: for example, reads are local only once the replicas have been compared."""
        nodes = [node for node in self.cluster.nodes if self.cluster.is_old(node) == is_old]

        def unused() -> list[Feature]:
            return [
                feature for feature in self.features if feature.is_in(self.cluster.old) and not feature.uses[is_old]
            ]

        def use(feature: Feature) -> None:
            feature.advance(nodes[0])
            feature.step(nodes[0])
            feature.verify(nodes[0])
            if not feature.uses[is_old]:
                time.sleep(STEP_INTERVAL_S)

        def is_complete() -> bool:
            concurrently(unused(), use)
            return not unused()

        until(f"the {'old' if is_old else 'new'} version has served every feature", is_complete)

    def is_exercised(self, feature: Feature) -> bool:
        if feature.is_in(self.cluster.old):
            return feature.uses[True] > 0 and feature.uses[False] > 0
        return feature.rejections + feature.uses[False] > 0

    def report(self) -> None:
        for feature in self.features:
            uses = f"{feature.uses[True]} uses through old nodes and {feature.uses[False]} through new ones"
            status = "exercised" if self.is_exercised(feature) else "NOT EXERCISED"
            lack = (
                "" if feature.is_in(self.cluster.old) else f"; not in the old version, {feature.rejections} rejections"
            )
            print(f"{feature.name:22} {status}: {uses}{lack}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", type=Path, help="the released binary")
    parser.add_argument("new", type=Path, help="the binary to upgrade to")
    parser.add_argument("--directory", type=Path, help="an empty directory in which to keep the data and the logs")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    with contextlib.ExitStack() as resources:
        directory = arguments.directory or Path(resources.enter_context(tempfile.TemporaryDirectory()))
        run = Run(
            Cluster(directory.resolve(), Binary(arguments.old.resolve()), Binary(arguments.new.resolve()), resources)
        )
        try:
            run.execute()
        except (Violation, Stuck) as error:
            for node in run.cluster.nodes:
                lines = node.log.read_text(errors="replace").splitlines() if node.log.exists() else []
                print(f"--- the end of the log of {node}", *lines[-LOG_TAIL_LINES:], sep="\n")
            run.report()
            print(f"FAIL {error}")
            return 1 if isinstance(error, Violation) else 2
    run.report()
    print(f"PASS every feature works or is rejected cleanly during an upgrade from {arguments.old.name}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
