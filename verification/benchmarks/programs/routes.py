"""The ways in which a program reaches a store, and the checks of a route that need no timing."""

import contextlib
import json
import os
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from verification.benchmarks.features.connection import Failure
from verification.benchmarks.features.stores import FIRST_BUCKET, Store, minio, trellis
from verification.benchmarks.features.workspace import Workspace, command
from verification.harness import UNSIGNED_PAYLOAD
from verification.harness.proxies import Proxy, Site, caddy, nginx, traefik
from verification.harness.system import MIB

STORES: dict[str, Callable[..., Store]] = {
    "trellis": partial(trellis, settings='[admin]\nlisten = "off"'),
    "minio": minio,
}
REJECTED_UPLOADS = 5
# Over HTTP/2, curl ends a rejected upload early. Caddy and Traefik then reset the stream, sometimes before the error's body.
CURL_STREAM_ERRORS = (18, 92)


class Route(NamedTuple):
    """A proxy always serves HTTPS. `has_tls` applies to the store."""

    proxy: Proxy | None
    has_tls: bool


ROUTES = {
    "HTTP": Route(None, has_tls=False),
    "HTTPS": Route(None, has_tls=True),
    "Caddy-HTTP": Route(caddy, has_tls=False),
    "Caddy-HTTPS": Route(caddy, has_tls=True),
    "nginx-HTTP": Route(nginx, has_tls=False),
    "nginx-HTTPS": Route(nginx, has_tls=True),
    "Traefik-HTTP": Route(traefik, has_tls=False),
    "Traefik-HTTPS": Route(traefik, has_tls=True),
}


class Endpoint(NamedTuple):
    """The processes of `store` include its proxy, but its requests bypass the proxy."""

    store: Store
    url: str
    certificate: Path

    def curl(self, path: str, *options: object) -> str:
        """Returns the body of the response, followed by its status."""
        common = ["--disable", "--silent", "--show-error", "--cacert", self.certificate, "--write-out", "%{http_code}"]
        return command("curl", *common, *options, self.url + path, ok=(0, *CURL_STREAM_ERRORS))


@contextlib.contextmanager
def serving(workspace: Workspace, name: str, route: Route) -> Iterator[Endpoint]:
    """Starts a new store, and its proxy if the route has one."""
    certificate, key = workspace.certificate
    with STORES[name](workspace, tls=route.has_tls) as store:
        if not route.proxy:
            yield Endpoint(store, f"{'https' if route.has_tls else 'http'}://{store.host}", certificate)
            return
        upstream = "node.example.org:3900" if route.has_tls else "127.0.0.1:3900"
        # nginx verifies only names in a certificate, and not addresses.
        edits = {upstream: f"localhost:{store.port}" if route.has_tls else store.host}
        site = Site(store.directory, next(workspace.ports), certificate, key, edits, route.has_tls)
        home = dict.fromkeys(["HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME"], str(store.directory))
        program, *arguments = route.proxy(site)
        variables = home | {"SSL_CERT_FILE": str(certificate)}
        store.add(store.binary(program).start(*arguments, log=store.log, variables=variables))
        endpoint = Endpoint(store, f"https://localhost:{site.port}", certificate)
        store.until("the proxy reaches the store", lambda: "AccessDenied" in endpoint.curl(f"/{FIRST_BUCKET}/key"))
        yield endpoint


def check_protocols(endpoint: Endpoint, route: Route) -> None:
    """A rejected upload gets its error, and a client that offers only HTTP/2 can upload and download."""
    path = f"/{FIRST_BUCKET}/photo"
    host = endpoint.url.partition("://")[2]
    photo = endpoint.store.directory / "photo"
    photo.write_bytes(os.urandom(3 * MIB))
    credentials = endpoint.store.credentials
    # The manual disables HTTP/2 in nginx.
    has_http2 = endpoint.url.startswith("https:") and route.proxy is not nginx

    forged = credentials._replace(secret="wrong").sign("PUT", path, {"host": host}, UNSIGNED_PAYLOAD)
    headers = [f"-H{name}: {value}" for name, value in (forged | {"expect": "100-continue"}).items()]
    for version in ["--http1.1", "--http2"] if has_http2 else ["--http1.1"]:
        for _ in range(REJECTED_UPLOADS):
            response = endpoint.curl(path, version, *headers, "--upload-file", photo)
            if not response.endswith("403") or (version == "--http1.1" and "SignatureDoesNotMatch" not in response):
                raise Failure(f"a rejected upload with {version} did not get its 403: {response}")

    if has_http2:
        signed = [credentials.sign(method, path, {"host": host}, UNSIGNED_PAYLOAD) for method in ("PUT", "GET")]
        script = Path(__file__).with_name("http2.mjs")
        trust = {"NODE_EXTRA_CA_CERTS": str(endpoint.certificate)}
        command("node", script, endpoint.url + path, photo, *map(json.dumps, signed), variables=trust)
