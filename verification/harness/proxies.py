"""nginx, Caddy and Traefik with the configurations in the manual. Each listens on the loopback interface, as `localhost`."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

MANUAL = (Path(__file__).resolve().parents[2] / "docs/deploy/reverse-proxy.md").read_text()

Edits = dict[str, str]


class Site(NamedTuple):
    """Where a proxy runs. `edits` replaces the manual's address of the node, and can change other text."""

    directory: Path
    port: int
    certificate: Path
    key: Path
    edits: Edits
    has_https_upstream: bool = False


# Writes the configuration into the site's directory, and returns the command.
Proxy = Callable[[Site], list[str]]


def code_blocks(heading: str) -> list[str]:
    section = re.split(r"\n#+ ", MANUAL.split(f"# {heading}\n")[1])[0]
    return re.findall(r"```\w*\n(.*?)```", section, re.DOTALL)


def https_edits(heading: str) -> Edits:
    """The manual's change for a node with a certificate. Its diffs are in the order of the proxies' sections."""
    diffs = dict(zip(["Caddy", "nginx", "Traefik"], code_blocks("Nodes with a certificate"), strict=True))
    old, new = ("\n".join(re.findall(rf"^[{sign}](.*)", diffs[heading], re.MULTILINE)) for sign in "-+")
    return {old: new}


def documented(heading: str, site: Site, edits: Edits) -> list[str]:
    """The code blocks in a section of the manual, with replacements."""
    text = "\0".join(code_blocks(heading))
    upstream = https_edits(heading) if site.has_https_upstream else {}
    for old, new in (upstream | site.edits | edits).items():
        assert old in text, f"the configuration of {heading} does not contain {old!r}"
        text = text.replace(old, new)
    return text.split("\0")


def nginx(site: Site) -> list[str]:
    directory = site.directory
    [server] = documented("nginx", site, {})
    server = server.replace("/etc/ssl/certs/ca-certificates.crt", str(site.certificate))
    kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
    paths = " ".join(f"{kind}_temp_path {directory}/{kind};" for kind in kinds)
    (directory / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid {directory}/pid; error_log stderr;
        events {{}}
        http {{
            access_log off; {paths}
            gzip on;  # As in Debian's nginx.conf.
            proxy_cache_path {directory}/cache keys_zone=objects:1m;
            server {{
                listen 127.0.0.1:{site.port} ssl;
                ssl_certificate {site.certificate}; ssl_certificate_key {site.key};
                {server}
            }}
        }}""")
    return ["nginx", "-c", f"{directory}/nginx.conf"]


def caddy(site: Site) -> list[str]:
    address = f"https://localhost:{site.port} {{\nbind 127.0.0.1\ntls {site.certificate} {site.key}"
    [text] = documented("Caddy", site, {"s3.example.org {": address})
    (site.directory / "Caddyfile").write_text("{\nadmin off\nauto_https off\nocsp_stapling off\n}\n" + text)
    return ["caddy", "run", "--config", f"{site.directory}/Caddyfile"]


def traefik(site: Site) -> list[str]:
    local = {
        '":443"': f'"127.0.0.1:{site.port}"',
        "s3.example.org": "localhost",
        "/etc/traefik": str(site.directory),
        "/etc/ssl/s3/certificate.pem": str(site.certificate),
        "/etc/ssl/s3/key.pem": str(site.key),
    }
    static, dynamic = documented("Traefik", site, local)
    (site.directory / "traefik.yml").write_text(static + "global: {checkNewVersion: false, sendAnonymousUsage: false}\n")
    (site.directory / "trellis.yml").write_text(dynamic)
    return ["traefik", f"--configFile={site.directory}/traefik.yml"]
