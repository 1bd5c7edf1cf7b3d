"""The emulated Internet between six sites.

Each site is a network namespace that holds its nodes and clients. All traffic that leaves a site shares one uplink with
a drop-tail queue. Downlinks and traffic within a site are unlimited. Byte counts include IP and TCP headers. The
namespaces have no names and no route to the host, and the kernel removes them when the process ends.
"""

import contextlib
import ctypes
import fcntl
import heapq
import multiprocessing
import os
import random
import select
import socket
import struct
import time
from collections.abc import Iterable
from dataclasses import dataclass

from verification.harness.system import CLONE_NEWNET, KIB, libc, run

from .common import now, seconds_until

SITES = range(6)
A, B, C, D = SITES[:4]  # The sites after C are empty unless a scenario adds nodes to them.
WIRE = 1500 / 1448  # IP bytes per byte of TCP payload.
SLOW_MBIT = 5
TUNSETIFF, IFF_TUN_NO_PI = 0x400454CA, 0x1001


@dataclass(frozen=True)
class Links:
    """The initial properties of every site's link."""

    mbit: float
    rtt_ms: float
    queue_ms: float
    congestion_control: str


def per_site() -> "ctypes.Array[ctypes.c_double]":
    """A number for each site, in memory that is shared with the process that carries the packets."""
    return multiprocessing.RawArray(ctypes.c_double, len(SITES))


def site_address(site: int, host: int = 1) -> str:
    return f"10.77.{site}.{host}"


class Network:
    """The sites, and a process that carries packets between them. Its arrays can be changed at any time."""

    def __init__(self, links: Links) -> None:
        self.links = links
        self.mbit = per_site()
        self.loss = per_site()
        self.dials_out_only = per_site()
        self.sent = per_site()
        self.busy_until = per_site()
        self._is_cut = [per_site() for _ in SITES]
        self._packets = multiprocessing.RawValue(ctypes.c_int64)
        self._late_s = multiprocessing.RawValue(ctypes.c_double)
        self._namespaces: list[int] = []
        self._tunnels: list[int] = []
        self.set_uplinks(links.mbit)
        for site in SITES:
            libc("unshare", CLONE_NEWNET)
            self._namespaces.append(os.open("/proc/thread-self/ns/net", os.O_RDONLY))
            self._tunnels.append(os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK))
            fcntl.ioctl(self._tunnels[site], TUNSETIFF, struct.pack("16sH", b"wan", IFF_TUN_NO_PI))
            run("ip", "link", "set", "lo", "up")
            run("ip", "link", "set", "wan", "txqueuelen", 10000, "up")
            self.set_address(site, 1)
        self._carrier = multiprocessing.get_context("fork").Process(target=self._carry, daemon=True)
        self._carrier.start()

    def close(self) -> None:
        self._carrier.kill()
        self._carrier.join()

    def enter(self, site: int) -> None:
        """Moves this thread, and the threads and processes that it starts from now on, to a site."""
        libc("setns", self._namespaces[site], CLONE_NEWNET)

    def set_address(self, site: int, host: int) -> None:
        self.enter(site)
        run("ip", "address", "flush", "dev", "wan")
        run("ip", "address", "add", f"{site_address(site, host)}/32", "dev", "wan")
        run("ip", "route", "replace", "10.77.0.0/16", "dev", "wan", "congctl", self.links.congestion_control)

    def set_uplinks(self, mbit: float) -> None:
        self.mbit[:] = [mbit] * len(SITES)

    def set_loss(self, fraction: float) -> None:
        self.loss[:] = [fraction] * len(SITES)

    def cut(self, site: int, others: Iterable[int] = SITES) -> None:
        for other in others:
            self._is_cut[site][other] = self._is_cut[other][site] = True

    def heal(self, site: int) -> None:
        for other in SITES:
            self._is_cut[site][other] = self._is_cut[other][site] = False

    def transfer_s(self, size: int, *sources: int) -> float:
        """The least time in which these sites together can send `size` bytes."""
        mbit: float = sum(self.mbit[site] for site in sources)
        return size * WIRE * 8 / (mbit * 1e6)

    def wait_until_quiet(self) -> None:
        """Waits for two seconds without a transfer, but for at most a minute."""

        def is_quiet() -> bool:
            meter = Meter(self)
            time.sleep(2)
            return meter.sent() < 150 * KIB

        seconds_until(is_quiet, 60, 0)

    def late_ms(self) -> float:
        """The average time by which packets were delivered later than they were due."""
        return 1000 * self._late_s.value / max(self._packets.value, 1)

    def reset_lateness(self) -> None:
        self._packets.value, self._late_s.value = 0, 0

    def _carry(self) -> None:
        os.setsid()  # Linux shares the CPU by session, and the links should not wait behind the nodes.
        in_flight: list[tuple[float, bytes]] = []
        parent = os.getppid()
        while os.getppid() == parent:
            wait_s = max(0, in_flight[0][0] - now()) if in_flight else 1
            for tunnel in select.select(self._tunnels, [], [], wait_s)[0]:
                source = self._tunnels.index(tunnel)
                with contextlib.suppress(BlockingIOError):
                    while True:
                        packet = os.read(tunnel, 2048)
                        if arrival := self._arrival_time(source, packet):
                            heapq.heappush(in_flight, (arrival, packet))
            while in_flight and in_flight[0][0] <= now():
                arrival, packet = heapq.heappop(in_flight)
                self._packets.value += 1
                self._late_s.value += now() - arrival
                os.write(self._tunnels[destination_site(packet)], packet)
            time.sleep(0.002)  # Batches save most of the CPU time.

    def _arrival_time(self, source: int, packet: bytes) -> float | None:
        """Returns None if the packet is dropped."""
        is_ipv4, destination = packet[0] == 0x45, destination_site(packet)
        if not is_ipv4 or destination not in SITES or self._is_cut[source][destination]:
            return None
        is_syn = packet[9] == socket.IPPROTO_TCP and packet[33] & 0x12 == 0x02
        if is_syn and self.dials_out_only[destination]:
            return None
        moment = now()
        start = max(moment, self.busy_until[source])
        if start - moment > self.links.queue_ms / 1000:
            return None
        end: float = start + len(packet) * 8e-6 / self.mbit[source]
        self.busy_until[source] = end
        self.sent[source] += len(packet)
        return None if random.random() < self.loss[source] else end + self.links.rtt_ms / 2000


def destination_site(packet: bytes) -> int:
    """The third byte of an IPv4 packet's destination address."""
    return packet[18]


class Meter:
    """Counts the time and the bytes since it was created."""

    def __init__(self, network: Network) -> None:
        self._network, self._start, self._before = network, now(), list(network.sent)

    def seconds(self) -> float:
        return now() - self._start

    def sent(self, *sites: int) -> float:
        """The bytes that these sites have sent. Without arguments, those of all sites."""
        return float(sum(self._network.sent[site] - self._before[site] for site in sites or SITES))
