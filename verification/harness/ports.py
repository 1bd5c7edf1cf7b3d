"""The reservation of loopback ports."""

import collections
import contextlib
import random
import socket

from .process import Stuck

# Below the range from which Linux assigns the ports of outgoing connections.
PORTS = range(12_000, 20_000)

# Each reservation uses a file descriptor, so only the most recent ones are kept.
_reservations: collections.deque[socket.socket] = collections.deque(maxlen=256)


def reserve_ports(count: int, within: range = PORTS) -> range:
    """Consecutive free loopback ports, which other tests avoid even while nothing listens on them.

    A reservation is a socket in Linux's abstract namespace, named as in node/support/testkit/src/ports.rs.
    """
    candidates = range(within.start, within.stop - count)
    for first in random.sample(candidates, len(candidates)):
        ports = range(first, first + count)
        with contextlib.suppress(OSError):
            for port in ports:
                reservation = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
                reservation.bind(f"\0trellis-test-port-{port}")
                socket.create_server(("127.0.0.1", port)).close()
                _reservations.append(reservation)
            return ports
    raise Stuck(f"there are no {count} consecutive free ports from {within.start} to {within.stop}")
