"""TCP relays that delay the traffic between nodes, without limiting its bandwidth."""

import asyncio
import contextlib
import functools
import multiprocessing
import socket
from collections.abc import Iterator, Mapping

ROUND_TRIP_S = 0.1
READ_BYTES = 1 << 20


async def _forward(source: asyncio.StreamReader, destination: asyncio.StreamWriter) -> None:
    clock = asyncio.get_running_loop().time
    in_flight: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def receive() -> None:
        with contextlib.suppress(OSError):
            while data := await source.read(READ_BYTES):
                in_flight.put_nowait((clock() + ROUND_TRIP_S / 2, data))
        in_flight.put_nowait((0, b""))

    async def deliver() -> None:
        with contextlib.closing(destination), contextlib.suppress(OSError):
            while True:
                due, data = await in_flight.get()
                if not data:
                    return
                await asyncio.sleep(due - clock())
                destination.write(data)
                await destination.drain()

    await asyncio.gather(receive(), deliver())


async def _connect(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        node_reader, node_writer = await asyncio.open_connection("127.0.0.1", port, limit=READ_BYTES)
    except OSError:
        writer.close()
        return
    await asyncio.gather(_forward(reader, node_writer), _forward(node_reader, writer))


async def _serve(listeners: Mapping[int, socket.socket]) -> None:
    for port, listener in listeners.items():
        await asyncio.start_server(functools.partial(_connect, port), sock=listener, limit=READ_BYTES)
    await asyncio.Event().wait()


@contextlib.contextmanager
def relays(routes: Mapping[int, int]) -> Iterator[None]:
    """Forwards each key's port to its value's. A separate process does so, so that it never waits for a client's thread."""
    listeners = {target: socket.create_server(("127.0.0.1", port)) for port, target in routes.items()}
    for listener in listeners.values():
        # Accepted connections inherit this.
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    process = multiprocessing.get_context("fork").Process(target=lambda: asyncio.run(_serve(listeners)), daemon=True)
    process.start()
    for listener in listeners.values():
        listener.close()
    try:
        yield
    finally:
        process.kill()
        process.join()
