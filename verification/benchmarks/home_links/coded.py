"""Scenarios that upload to a coded bucket, wait for the conversion, and download the object."""

import math
import os
from collections.abc import Sequence

from verification.harness.system import MIB

from .bench import Bench
from .clusters import Trellis
from .network import SITES, WIRE, A, B, C, Meter

SIZE = 64 * MIB


def measure_code(bench: Bench, data: int, sites: Sequence[int]) -> None:
    """The code has `data` data fragments, and `sites` is the site of each node."""
    if not isinstance(bench.cluster, Trellis):
        print("  (skipped: Garage has no erasure coding)")
        return
    network, body = bench.network, os.urandom(SIZE)
    nodes = bench.cluster.start_coded(f"{data}+{len(sites) - data}", sites)
    node, others = nodes[0], set(sites) - {A}

    least_s, meter = network.transfer_s(SIZE, A), Meter(network)
    with bench.probes(node):
        seconds = bench.seconds_for(lambda: node.put("large", body), 30 + 6 * least_s)
    bench.count("failed uploads", seconds == math.inf, 0, at_most=0)
    bench.timing("goodput, % of the uplink", 100 * least_s / WIRE / seconds, 100 / WIRE, at_least=75)
    seconds = bench.seconds_until(lambda: all(1 <= sum(each.file_sizes()) * data / SIZE < 1.1 for each in nodes), 180)
    bench.timing("then seconds until only fragments exist", seconds, 0, at_most=120)
    network.wait_until_quiet()
    bench.count("bytes per byte, uploader's site", meter.sent(A) / SIZE, WIRE, at_most=1.25)
    bench.count("bytes per byte, all sites", meter.sent() / SIZE, len(others) * WIRE, at_most=1.25 * len(others))

    def download() -> None:
        if node.get("large") != body:
            raise RuntimeError("the download differs from the upload")

    remote = 1 - sites.count(A) / data
    least_s, meter = network.transfer_s(int(SIZE * remote), *others), Meter(network)
    seconds = bench.seconds_for(download, 30 + 12 * least_s)
    network.wait_until_quiet()
    bench.timing(f"download: seconds for {SIZE // MIB} MiB", seconds, least_s, at_most=2 + 2 * least_s)
    bench.count("download: bytes per byte", meter.sent() / SIZE, remote * WIRE, at_most=1.25 * remote)


def coded(bench: Bench) -> None:
    """One large PUT and GET with the code 2+1."""
    measure_code(bench, 2, (A, B, C))


def coded_pairs(bench: Bench) -> None:
    """The same with 4+2, on three sites with two nodes each."""
    measure_code(bench, 4, (A, B, C) * 2)


def coded_wide(bench: Bench) -> None:
    """The same with 4+2 on six sites."""
    measure_code(bench, 4, SITES)


SCENARIOS = (coded, coded_pairs, coded_wide)
