"""Uses every feature while a cluster of the previous release is upgraded node by node, and then rolled back.

    python3 verification/upgrades OLD-TRELLIS NEW-TRELLIS

Some features are in use before the upgrade. The others, which raise the data format, are first used while the cluster
is mixed. Each must then be served by both versions.

The exit status is 1 if the cluster broke a guarantee, and 2 if it got stuck or a feature was not exercised.

Each feature has a client that keeps working during the restarts, and checks every response against its earlier writes.
A server first applies lifecycle rules after an hour, so the first node runs as `trellis dev --lifecycle-day`, and is
the only one that applies them.
"""

import itertools
import sys
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from operator import methodcaller
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.harness import Binary, Stuck
from verification.upgrades.attributes import Attributes, VersionAttributes
from verification.upgrades.client import Client
from verification.upgrades.feature import Feature
from verification.upgrades.keys import DeletedSecrets, DisabledKeys, KeyPolicies, Sessions
from verification.upgrades.nodes import Cluster, Node, Violation, run_check, until
from verification.upgrades.objects import Coding, Encryption, Items, LayoutChanges, ReadModes, Search, Shards
from verification.upgrades.races import Races
from verification.upgrades.versions import Lifecycle, Locks, VersionLifecycle, Versions

# The pause between two steps of each client, which limits the CPU time.
STEP_INTERVAL_S = 0.5
# The longest time for which a node uses the former settings of a bucket (`limits.metadata_cache_ttl_ms`).
CACHE_TTL_S = 2.0


def concurrently(features: Sequence[Feature], action: Callable[[Feature], object]) -> None:
    with ThreadPoolExecutor(max(len(features), 1)) as pool:
        list(pool.map(action, features))


class Run:
    """One upgrade, and the clients of all features."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.client = cluster, Client(cluster)
        self.layouts, self.shards = LayoutChanges(self.client), Shards(self.client)
        self.encryption = Encryption(self.client)
        self.coding = Coding(self.client)
        self.attributes = Attributes(self.client)
        early = (Versions, Races, VersionAttributes, Lifecycle, ReadModes, Search, DisabledKeys)
        self.early: list[Feature] = [self.layouts, self.encryption, self.attributes]
        self.early += [kind(self.client) for kind in early]
        self.late_via_old: list[Feature] = [self.shards, Locks(self.client), Items(self.client)]
        late_via_new = (VersionLifecycle, KeyPolicies, Sessions, DeletedSecrets)
        self.late_via_new: list[Feature] = [kind(self.client) for kind in late_via_new]
        self.features = [*self.early, *self.late_via_old, *self.late_via_new, self.coding]
        self.rounds = itertools.count()

    def enabled(self) -> list[Feature]:
        return [feature for feature in self.features if feature.is_enabled]

    def execute(self) -> None:
        (first, second, third, last), old, new = self.cluster.nodes, self.cluster.old, self.cluster.new
        self.cluster.start()
        concurrently(self.features, lambda feature: feature.send(first, "PUT").expect(200))
        self.enable(self.early, first)
        self.switch(second, new)
        # Each of these needs a newer format than the one before, so each version has to accept the other as a reader.
        self.enable(self.late_via_old, first)
        second.must("cluster-secret", "rotate", "--yes")
        self.cluster.wait_until_connected()
        self.enable(self.late_via_new, second)
        self.enable([self.coding], first)
        self.switch(third, new, layout_via=first)
        # The first node applies the lifecycle rules, so its old version must have done so before it is upgraded.
        self.exercise(is_old=True)
        self.switch(first, new, layout_via=third)
        self.exercise(is_old=False)
        self.check_agreement()
        self.switch(last, new)
        self.verify_all()
        self.switch(second, old, layout_via=last)
        for node in (first, third, last):
            self.switch(node, old)
        self.verify_all()
        for node in self.cluster.nodes:
            node.stop()
        self.encryption.verify_disks()
        self.attributes.verify_disks()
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

    def enable(self, features: Sequence[Feature], node: Node) -> None:
        """Makes the first use of these features through this node."""

        def enable(feature: Feature) -> None:
            feature.enable(node)
            feature.is_enabled = True
            time.sleep(CACHE_TTL_S)
            feature.step(node)

        concurrently(features, enable)

    def verify_all(self) -> None:
        self.shards.finish(self.cluster.nodes[0])
        self.cluster.wait_until_settled()
        for node in self.cluster.nodes:
            concurrently(self.enabled(), methodcaller("verify", node))

    def exercise(self, is_old: bool) -> None:
        """Continues until one version has served each feature in the mixed cluster. Some uses
        depend on timing: for example, reads are local only once the replicas have been compared."""
        nodes = [node for node in self.cluster.nodes if self.cluster.is_old(node) == is_old]

        def unused() -> list[Feature]:
            return [feature for feature in self.features if not feature.uses[is_old]]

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

    def check_agreement(self) -> None:
        """Nodes compare their settings by name and value, so two versions must describe the same settings alike."""
        for node in self.cluster.nodes:
            for problem in node.query("status")["overall"]["problems"]:
                if problem["code"] in ("setting-differs", "node-too-old"):
                    raise Violation(f"{node} reports: {problem['summary']}")

    def is_exercised(self, feature: Feature) -> bool:
        return feature.uses[True] > 0 and feature.uses[False] > 0

    def report(self) -> None:
        for feature in self.features:
            uses = f"{feature.uses[True]} uses through old nodes and {feature.uses[False]} through new ones"
            status = "exercised" if self.is_exercised(feature) else "NOT EXERCISED"
            print(f"{feature.name:22} {status}: {uses}")


def check(cluster: Cluster) -> None:
    run = Run(cluster)
    try:
        run.execute()
    finally:
        run.report()


if __name__ == "__main__":
    sys.exit(run_check(Cluster, check, __doc__, "every feature works during an upgrade and a rollback"))
