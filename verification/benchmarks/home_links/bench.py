"""The state of one scenario, and the measurements that scenarios share."""

import contextlib
import math
import os
import statistics
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from verification.harness.system import KIB, MIB

from .clusters import Cluster, Garage, Node, Trellis
from .common import FAILURES, Action, now, seconds_until, succeeds
from .network import Links, Network

PRELOAD_MBIT = 100
# The factor by which time limits grow if timing is ignored. They then end only a scenario that hangs.
TIMEOUT_FACTOR = 5


@dataclass(frozen=True)
class Options:
    """The settings that all scenarios of a run share."""

    binary: str
    is_garage: bool
    links: Links
    port: int
    settings: dict[str, str]
    cap_key: str
    ignores_timing: bool


class Bench:
    """The network, the cluster and the results of one scenario."""

    def __init__(self, options: Options, directory: Path) -> None:
        self.options, self.directory, self.has_missed = options, directory, False
        self.network = Network(options.links)
        store = Garage if options.is_garage else Trellis
        self.cluster: Cluster = store(options.binary, options.port, options.settings, self.network, directory)

    def close(self) -> None:
        self.cluster.stop()
        self.network.close()

    def count(self, name: str, value: float, limit: float, at_most: float | None = None) -> None:
        """Reports a number of failures or bytes, beside the best possible value and the target."""
        self._report(name, value, limit, at_most, None, is_binding=True)

    def timing(
        self, name: str, value: float, limit: float, at_most: float | None = None, at_least: float | None = None
    ) -> None:
        """Reports a figure that depends on the speed of the machine. Infinity means that the step never finished."""
        self._report(name, value, limit, at_most, at_least, value == math.inf or not self.options.ignores_timing)

    def _report(
        self, name: str, value: float, limit: float, at_most: float | None, at_least: float | None, is_binding: bool
    ) -> None:
        target, is_missed = "", False
        if at_most is not None:
            target, is_missed = f"<= {at_most:.4g}", value > at_most
        elif at_least is not None:
            target, is_missed = f">= {at_least:.4g}", value < at_least
        shown = "failed" if value == math.inf else f"{value:.2f}"
        note = "" if not is_missed else "  MISSED" if is_binding else "  (ignored)"
        print(f"  {name:<52}{shown:>10}{limit:>10.2f}{target:>10}{note}", flush=True)
        self.has_missed |= is_missed and is_binding

    def _timeout_s(self, seconds: float) -> float:
        return seconds * TIMEOUT_FACTOR if self.options.ignores_timing else seconds

    def seconds_until(self, condition: Action, timeout_s: float, interval_s: float = 1) -> float:
        """Returns infinity if the condition does not become true in time."""
        return seconds_until(condition, self._timeout_s(timeout_s), interval_s)

    def seconds_for(self, action: Action, timeout_s: float) -> float:
        """Returns the duration of an action, or infinity if it fails or takes too long."""
        start = now()
        durations: list[float] = []

        def attempt() -> None:
            try:
                action()
                durations.append(now() - start)
            except FAILURES as error:
                print(f"  (after {now() - start:.0f} s: {str(error)[-260:]})")

        thread = threading.Thread(target=attempt, daemon=True)
        thread.start()
        thread.join(self._timeout_s(timeout_s))
        if thread.is_alive():
            print(f"  (not finished after {now() - start:.0f} s)")
        return durations[0] if durations else math.inf

    @contextlib.contextmanager
    def fast_links(self) -> Iterator[None]:
        """For steps whose timing does not matter, such as loading data."""
        before = list(self.network.mbit)
        self.network.set_uplinks(PRELOAD_MBIT)
        yield
        self.network.wait_until_quiet()
        self.network.mbit[:] = before
        self.network.reset_lateness()

    def preload(self, node: Node, size: int) -> None:
        with self.fast_links():
            for number in range(size // (8 * MIB)):
                node.put(f"preloaded-{number}", os.urandom(8 * MIB))

    @contextlib.contextmanager
    def probes(self, node: Node) -> Iterator[None]:
        """Measures small requests through a node, and the delay that other users of the fullest uplink see."""
        key, stop = f"probe-{node.port}", threading.Event()
        outcomes: list[bool] = []
        queues_ms: list[float] = []

        def repeat(request: Action, interval_s: float) -> float:
            """Returns the median latency in milliseconds. The request is sent at least once."""
            latencies_ms: list[float] = []
            while not stop.wait(interval_s) or not latencies_ms:
                start = now()
                queues_ms.append(max(0, max(self.network.busy_until) - start) * 1000)
                outcomes.append(succeeds(request))
                latencies_ms.append((now() - start) * 1000)
            return statistics.median_high(latencies_ms)

        with ThreadPoolExecutor() as pool:
            get = pool.submit(repeat, lambda: node.get(f"small-{node.port}"), 1)
            put = pool.submit(repeat, lambda: node.put(key, os.urandom(KIB)), 1)
            put_block = pool.submit(repeat, lambda: node.put(f"{key}-block", os.urandom(80 * KIB)), 4)
            try:
                yield
            finally:
                stop.set()
        rtt_ms, queue_ms = self.options.links.rtt_ms, self.options.links.queue_ms
        self.timing("meanwhile: 1 KiB GET, median ms", get.result(), rtt_ms, at_most=2 * (rtt_ms + queue_ms))
        self.timing("meanwhile: 1 KiB PUT, median ms", put.result(), rtt_ms, at_most=2 * (rtt_ms + queue_ms))
        least_ms = 2 * rtt_ms + self.network.transfer_s(80 * KIB, node.site) * 1000
        self.timing("meanwhile: 80 KiB PUT, median ms", put_block.result(), least_ms, at_most=3000)
        self.count(f"meanwhile: failed requests of {len(outcomes)}", outcomes.count(False), 0, at_most=0)
        self.timing("meanwhile: queue in the router, median ms", statistics.median_high(queues_ms), 0)


Scenario = Callable[[Bench], None]
