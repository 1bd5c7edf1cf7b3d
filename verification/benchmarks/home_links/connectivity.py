"""Scenarios with changing addresses, NAT and outages."""

import functools
import os
import time

from verification.harness.system import MIB

from .bench import Bench
from .clusters import Node
from .common import succeeds
from .network import WIRE, A, B, C, D, Meter


def measure_service(bench: Bench, nodes: list[Node]) -> None:
    """Checks that every node accepts an object, and that all nodes then have its block."""
    written = sum(succeeds(functools.partial(node.put, f"from-{node.port}", os.urandom(MIB))) for node in nodes)
    bench.count("sites that cannot write", len(nodes) - written, 0, at_most=0)
    seconds = bench.seconds_until(lambda: all(node.stored() >= written * MIB for node in nodes), 60)
    bench.timing("seconds until three copies exist", seconds, 0, at_most=30)


def reconnect_s(bench: Bench) -> float:
    """The least time for a new connection and a write: four round trips."""
    return 4 * bench.options.links.rtt_ms / 1000


def new_address(bench: Bench) -> None:
    """Two sites get new IP addresses, one after the other, without dynamic DNS or a restart."""
    nodes = bench.cluster.start()
    for site in C, B:
        bench.network.set_address(site, 2)
        seconds = bench.seconds_until(nodes[site].serves, 150, 0.25)
        bench.timing("seconds until the renumbered site writes", seconds, reconnect_s(bench), at_most=30)
        time.sleep(30)
    measure_service(bench, nodes)


def nat(bench: Bench) -> None:
    """Site C can only dial out after its router has restarted. Later, site B fails."""
    nodes = bench.cluster.start()
    bench.network.dials_out_only[C] = True
    bench.network.cut(C)
    time.sleep(5)
    bench.network.heal(C)
    time.sleep(10)
    measure_service(bench, nodes)
    bench.network.cut(B)
    time.sleep(5)
    failed = sum(not nodes[site].serves() for site in (A, C))
    bench.count("of A and C, sites that cannot write without B", failed, 0, at_most=0)


def relay(bench: Bench) -> None:
    """One PUT of 32 MiB, while the three sites can only dial out, and connect through a gateway with a fast link."""
    nodes, network, size = bench.cluster.start(), bench.network, 32 * MIB
    bench.cluster.assign(bench.cluster.add(D))
    network.mbit[D] = 10 * network.mbit[A]
    network.cut(A, [B, C])
    network.cut(B, [C])
    for site in A, B, C:
        network.dials_out_only[site] = True
    time.sleep(15)
    bench.cluster.wait_until_serving(nodes)
    least_s, meter, body = network.transfer_s(size, A), Meter(network), os.urandom(size)
    with bench.probes(nodes[A]):
        seconds = bench.seconds_for(lambda: nodes[A].put("large", body), 30 + 6 * least_s)
    bench.timing("goodput, % of the uplink", 100 * least_s / WIRE / seconds, 100 / WIRE, at_least=70)
    copies_s = bench.seconds_until(lambda: all(node.stored() >= size for node in nodes), 90)
    bench.timing("then seconds until three copies exist", copies_s, 0, at_most=30)
    bench.count("bytes per byte, uploader's site", meter.sent(A) / size, WIRE, at_most=1.25)
    bench.count("bytes per byte, relay", meter.sent(D) / size, 2 * WIRE, at_most=2.5)


def partial_cut(bench: Bench) -> None:
    """Sites A and C cannot reach each other, but both reach B."""
    nodes = bench.cluster.start()
    bench.network.cut(A, [C])
    time.sleep(10)
    measure_service(bench, nodes)


def outage(bench: Bench) -> None:
    """A site loses its link, and gets it back."""
    nodes = bench.cluster.start()
    for outage_s in 5, 20, 60:
        bench.network.cut(C)
        bench.count("failed writes at the other sites", sum(not nodes[site].serves() for site in (A, B)), 0, at_most=0)
        time.sleep(outage_s)
        bench.network.heal(C)
        seconds = bench.seconds_until(nodes[C].serves, 120, 0.25)
        bench.timing(f"seconds until the site writes, after {outage_s} s", seconds, reconnect_s(bench), at_most=5)
        time.sleep(5)


SCENARIOS = (new_address, nat, relay, partial_cut, outage)
