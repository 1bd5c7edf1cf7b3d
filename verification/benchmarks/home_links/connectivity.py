"""Scenarios with changing addresses, NAT and outages."""

import functools
import os
import time

from bench import Bench
from clusters import Node
from common import MIB, succeeds
from network import A, B, C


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


SCENARIOS = (new_address, nat, partial_cut, outage)
