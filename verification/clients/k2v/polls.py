"""Measures the memory and threads that waiting polls add to a node, and checks that writes wake them all."""

import argparse
import pathlib
import resource
import selectors
import socket
import sys
import time
from urllib.parse import urlsplit

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3]))

from verification.clients.k2v.client import TIMEOUT_S, TOKEN, Client, Request, post

MEMORY_MAX_BYTES_PER_POLL = (100 << 20) // 10_000
# Polls are opened in groups that fit into the listen queue.
GROUP = 100


def usage(pid: int) -> tuple[int, int]:
    """The resident anonymous memory in bytes, and the number of threads."""
    fields = dict(line.split(":", 1) for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(fields["RssAnon"].split()[0]) << 10, int(fields["Threads"])


def open_poll(client: Client, request: Request) -> socket.socket:
    url = urlsplit(client.k2v_url)
    connection = socket.create_connection((url.hostname, url.port), TIMEOUT_S)
    headers = "".join(f"{name}: {value}\r\n" for name, value in client.headers(request).items())
    connection.sendall(f"GET {client.path(request)} HTTP/1.1\r\n{headers}\r\n".encode())
    return connection


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pid", type=int, help="the process of the node")
    parser.add_argument("count", type=int, help="the number of polls")
    arguments = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    client = Client.from_environment("polls")
    client.create_bucket()
    partitions = [f"p{number}" for number in range(arguments.count)]

    def write_all(value: str) -> None:
        for start in range(0, len(partitions), GROUP):
            response = client.send(post("", [{"pk": pk, "sk": "s", "v": value} for pk in partitions[start:][:GROUP]]))
            assert response.status == 204, response

    write_all("b2xk")
    tokens = [client.send(Request("GET", f"/{pk}?sort_key=s")).headers[TOKEN] for pk in partitions]
    memory_before, threads_before = usage(arguments.pid)
    waiting = selectors.DefaultSelector()
    for number, (pk, token) in enumerate(zip(partitions, tokens, strict=True), 1):
        poll = Request("GET", f"/{pk}?sort_key=s&causality_token={token}&timeout=600")
        waiting.register(open_poll(client, poll), selectors.EVENT_READ)
        if number % GROUP == 0:
            client.send(Request("GET", f"/{pk}?sort_key=s"))
    early = len(waiting.select(timeout=2))
    memory, threads = usage(arguments.pid)
    started = time.monotonic()
    write_all("bmV3")
    woken = 0
    while waiting.get_map() and (ready := waiting.select(TIMEOUT_S)):
        for key, _ in ready:
            with socket.socket(fileno=socket.dup(key.fd)) as connection:
                woken += connection.recv(4096).startswith(b"HTTP/1.1 200")
            waiting.unregister(key.fd)
    added = memory - memory_before
    checks = {
        f"{arguments.count - early} polls wait": early == 0,
        f"they add {added / (1 << 20):.1f} MiB to {memory_before >> 20} MiB": added
        < arguments.count * MEMORY_MAX_BYTES_PER_POLL,
        f"they add {threads - threads_before} threads": threads - threads_before < GROUP // 10,
        f"writes wake {woken} of them in {time.monotonic() - started:.1f} s": woken == arguments.count,
    }
    for name, passed in checks.items():
        print("PASS" if passed else "FAIL", name)
    return int(not all(checks.values()))


if __name__ == "__main__":
    sys.exit(main())
