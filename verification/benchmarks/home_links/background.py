"""Scenarios with traffic that no client waits for: repairs, rebalances and idle nodes."""

import math
import time

from verification.harness.system import MIB

from .bench import Bench
from .clusters import Node
from .network import SLOW_MBIT, WIRE, A, B, C, D, Meter

MONTH_S = 30 * 86400


def miss_writes(bench: Bench, size: int) -> Node:
    """Starts a cluster, and cuts site C off while `size` bytes are written. Returns its node when the link is back."""
    nodes = bench.cluster.start()
    bench.network.cut(C)
    bench.preload(nodes[A], size)
    time.sleep(10)
    bench.network.heal(C)
    return nodes[C]


def measure_catch_up(bench: Bench, node: Node, size: int, sources: tuple[int, ...], meter: Meter) -> None:
    least_s = bench.network.transfer_s(size, *sources)
    with bench.probes(bench.cluster.nodes[A]):
        is_done = bench.seconds_until(lambda: node.stored() >= size, 60 + 4 * least_s) < math.inf
        seconds, stored, sent = meter.seconds(), node.stored(), meter.sent()
    if is_done:
        bench.network.wait_until_quiet()
        sent = meter.sent()
    else:
        print(f"  ({stored // MIB} MiB were stored after {seconds:.0f} s, and {sent / MIB:.0f} MiB were sent)")
    bench.timing(
        f"seconds for {size // MIB} MiB", seconds if is_done else math.inf, least_s, at_most=15 + 1.5 * least_s
    )
    bench.count("bytes sent per byte stored", sent / max(stored, MIB), WIRE, at_most=1.3)


def repair(bench: Bench) -> None:
    """A site returns after it has missed 64 MiB."""
    size = 64 * MIB
    node = miss_writes(bench, size)
    measure_catch_up(bench, node, size, (A, B), Meter(bench.network))


def rebalance(bench: Bench) -> None:
    """A node at a new site replaces another. There are few partitions, so that each is full, as in a real cluster."""
    nodes, size = bench.cluster.start(partitions=16), 128 * MIB
    bench.preload(nodes[A], size)
    new, meter = bench.cluster.add(D), Meter(bench.network)
    bench.cluster.assign(new, replaces=nodes[C])
    measure_catch_up(bench, new, size, (A, B, C), meter)


def rebalance_slow(bench: Bench) -> None:
    """A rebalance with 5 Mbit/s at every site."""
    bench.network.set_uplinks(SLOW_MBIT)
    rebalance(bench)


def same_site(bench: Bench) -> None:
    """A new node replaces one at its own site."""
    nodes, size = bench.cluster.start(partitions=16), 24 * MIB
    bench.preload(nodes[C], size)
    new, meter = bench.cluster.add(C), Meter(bench.network)
    bench.cluster.assign(new, replaces=nodes[C])
    bench.timing("seconds for 24 MiB", bench.seconds_until(lambda: new.stored() >= size, 120), 0, at_most=60)
    bench.count("bytes between sites per byte", meter.sent() / size, 0, at_most=0.15)


def empty_change(bench: Bench) -> None:
    """A node of an empty cluster is replaced. The limit is 1 KiB per peer for each of the 512 syncs."""
    nodes = bench.cluster.start()
    new, meter = bench.cluster.add(C), Meter(bench.network)
    bench.cluster.assign(new, replaces=nodes[C])
    bench.network.wait_until_quiet()
    bench.count("MiB between sites", meter.sent() / MIB, 1)


def cap(bench: Bench) -> None:
    """A repair without clients, with background traffic limited to 2 Mbit/s by --cap-key."""
    if bench.options.is_garage:
        print("  (skipped: the setting is specific to Trellis)")
        return
    bench.cluster.settings[bench.options.cap_key] = "250000"
    node = miss_writes(bench, 48 * MIB)
    bench.timing("seconds until the first block", bench.seconds_until(node.stored, 60, 0.25), 0, at_most=60)
    meter = Meter(bench.network)
    time.sleep(10)
    busiest = max(meter.sent(A), meter.sent(B))
    bench.count("Mbit/s on the busiest uplink", busiest * 8e-6 / meter.seconds(), 2 * WIRE, at_most=3)


def idle(bench: Bench) -> None:
    """Two minutes without clients. The limit is one 100-byte packet and its ACK per peer every 5 seconds."""
    nodes = bench.cluster.start()
    time.sleep(30)
    meter = Meter(bench.network)
    time.sleep(120)
    monthly_gb = meter.sent() / len(nodes) / meter.seconds() * MONTH_S / 1e9
    bench.count("GB sent per node and month", monthly_gb, 2 * 152 / 5 * MONTH_S / 1e9, at_most=2)
    with bench.probes(nodes[A]):
        time.sleep(14)


SCENARIOS = (repair, rebalance, rebalance_slow, same_site, empty_change, cap, idle)
