"""docs/deploy/reverse-proxy.md, for the services other than S3. The suite `proxies` of the clients covers S3."""

import json

from verification.guide.pages import Section
from verification.harness import Process, kill, until
from verification.harness.proxies import Site, caddy, nginx, traefik
from verification.hosting.machine import NODES, Machine, expect, send
from verification.relays.machines import TIMEOUT_S, require

CONSOLE = "console.example.org"
DOMAINS = ["s3.example.org", "www.example.org", CONSOLE]
# With this many requests, a random choice among two or three nodes is practically certain to reach each of them.
REQUESTS = 40
WEBSITE = b"<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>"


def start_with_website(machine: Machine, domain: str) -> None:
    for name, node in machine.nodes.items():
        node.add_settings(f'[website]\nlisten = "{NODES[name]}:3902"\n[admin]\nlisten = "{NODES[name]}:3904"')
    machine.start_nodes()
    for target, body in {"blog": b"", "blog?website": WEBSITE, "blog/a/index.html": b"hello"}.items():
        expect(send("home:3900", f"PUT /{target}", machine.operator, body, has_tls=False), 200)
    machine.run(f"trellis bucket allow blog --everyone --read && trellis bucket alias blog {domain}")


def require_all_services(machine: Machine) -> None:
    for _ in range(REQUESTS):
        expect(send("s3.example.org", "GET /blog/a/index.html", machine.operator), 200, b"hello")
        expect(send("www.example.org", "GET /a/"), 200, b"hello")
        expect(send(CONSOLE, "GET /console/"), 200, b"<html")
        expect(send(CONSOLE, "GET /s3/blog/a/index.html", machine.operator), 200, b"hello")


def require_one_node_for_console(machine: Machine) -> None:
    change = json.dumps({"change": "config", "replication_factor": 2}).encode()
    expect(send(CONSOLE, "POST /v1/layout/staged", machine.operator, change), 200)
    for _ in range(REQUESTS):
        staged = json.loads(send(CONSOLE, "GET /v1/layout", machine.operator).body)["staged"]
        require(staged["replication_factor"] == 2, f"the console has lost its staged change: {staged}")


def has_no_node(domain: str) -> bool:
    """Unlike a node's errors, Caddy's own have no body."""
    response = send(domain, "GET /console/")
    return response.status == 503 and not response.body


def balance_all_services(machine: Machine) -> None:
    start_with_website(machine, "www.example.org")
    (configuration,) = Section("deploy/reverse-proxy.md", "Balance across nodes").blocks("caddyfile")
    machine.start_caddy(configuration)
    machine.wait("all names have certificates", lambda: all(send(domain, "GET /").status for domain in DOMAINS))
    require_all_services(machine)
    require_one_node_for_console(machine)

    kill(machine.processes.pop("home"))
    require_all_services(machine)

    # The last node still accepts connections, so only the health checks can take it out of service.
    kill(machine.processes.pop("office"))
    machine.wait("Caddy uses no node", lambda: all(map(has_no_node, DOMAINS)))


def serve_a_website(machine: Machine) -> None:
    """Each proxy's configuration for S3 also serves a website, with only the port replaced."""
    start_with_website(machine, "localhost")
    certificate = machine.directory / "certificate.pem"
    machine.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
        f" -addext subjectAltName=DNS:localhost -keyout key.pem -out {certificate.name}"
    )
    machine.trust(certificate)
    for proxy in caddy, nginx, traefik:
        site = Site(machine.directory, 443, certificate, machine.directory / "key.pem", {":3900": ":3902"})
        with Process(proxy(site), machine.directory / f"{proxy.__name__}.log", machine.variables) as process:
            until("it serves", lambda: send("localhost", "GET /a/").body == b"hello", process, timeout_s=TIMEOUT_S)
            redirect = send("localhost", "GET /a")
            require(redirect.headers.get("location") == "/a/", f"{proxy.__name__} returned {redirect}")
