"""docs/use/members.md, from a member's entry to their departure."""

import contextlib
import gzip
import json
import secrets
from pathlib import Path

from verification.guide.pages import Section
from verification.harness import Client, Credentials
from verification.hosting.machine import Machine, expect, send
from verification.relays.machines import find, require

PAGE = "use/members.md"
S3 = "s3.example.org"
# With these limits, blocks are collected and tombstones are purged within seconds, instead of a day.
SHORT_PERIODS = {
    "TRELLIS_LIMITS_CLOCK_SKEW_MAX_MS": "1000",
    "TRELLIS_LIMITS_UPLOAD_TIMEOUT_MAX_S": "20",
    "TRELLIS_LIMITS_UPLOAD_TIMEOUT_MIN_S": "20",
    "TRELLIS_LIMITS_GC_GRACE_MS": "1000",
    "TRELLIS_LIMITS_GC_INTERVAL_MS": "1000",
    "TRELLIS_LIMITS_TOMBSTONE_AGE_S": "6",
}
ONLY_HTTPS = {
    "Effect": "Deny",
    "Principal": "*",
    "Action": "s3:*",
    "Resource": "arn:aws:s3:::ben.example/*",
    "Condition": {"Bool": {"aws:SecureTransport": "false"}},
}
# Each of these buckets has an index page, apart from the redirect.
OTHER_MEMBERS = f"""
[[key]]
name = "ben"

[[bucket]]
name = "ben.example"
owner = "ben"
public = true
website = {{ IndexDocument.Suffix = "index.html" }}
policy = '{json.dumps({"Version": "2012-10-17", "Statement": [ONLY_HTTPS]})}'

[[bucket]]
name = "moved.example"
owner = "ben"
website = {{ RedirectAllRequestsTo.HostName = "ben.example" }}

[[bucket]]
name = "private.example"
owner = "ben"
website = {{ IndexDocument.Suffix = "index.html" }}

[[bucket]]
name = "files.example"
owner = "ben"
public = true
"""
VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


def has_no_certificate(domain: str) -> bool:
    response = send(domain, "GET /")
    return response.status == 0 and b"TLSV1_ALERT_INTERNAL_ERROR" in response.body


class Member:
    """Each step builds on the previous ones."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        (self.entry,) = Section(PAGE, "Add a member").blocks("toml")
        # Texts that appear only in this member's data.
        self.traces = {kind: secrets.token_hex(16) for kind in ("page", "video", "old version", "name")}

    def profile(self, name: str) -> Credentials:
        section = find(rf"(?s)\[{name}\](.*)", (self.machine.directory / "members.credentials").read_text())
        return Credentials(find(r"aws_access_key_id *= *(\S+)", section), find(r"secret_access_key *= *(\S+)", section))

    def set_up_proxy(self) -> None:
        section = Section(PAGE, "Set up the proxy")
        (settings,) = section.blocks("toml")
        config = self.machine.nodes["home"].config
        config.write_text(config.read_text().replace("[s3]\n", settings))
        self.machine.start_nodes(SHORT_PERIODS)
        (sites,) = section.blocks("caddyfile")
        (s3,) = Section("deploy/reverse-proxy.md", "Caddy").blocks("caddyfile")
        self.machine.start_caddy(sites + s3)

    def join(self) -> None:
        machine = self.machine
        apply, publish = Section(PAGE, "Add a member").blocks()
        machine.save("members.toml", self.entry + OTHER_MEMBERS)
        machine.run(apply)
        self.key = self.profile("anna")
        require(has_no_certificate("anna.example"), "a site without an index page has a certificate")

        machine.save(
            ".aws/credentials", f"[anna]\naws_access_key_id={self.key.key}\naws_secret_access_key={self.key.secret}"
        )
        machine.save("public/index.html", self.traces["page"])
        machine.save("public/404.html", "no such page")
        machine.save("public/video.mp4", self.traces["video"] + secrets.token_hex(100_000))
        require(self.traces["page"] in machine.run(publish), "the member's domain does not serve the index page")
        expect(send("www.anna.example", "GET /missing"), 404, b"no such page")
        redirect = send("anna.example", "GET /a", has_tls=False)
        require(redirect.headers.get("location") == "https://anna.example/a", f"HTTP does not redirect: {redirect}")
        expect(send(S3, "PUT /unknown.example", self.key), 403, b"AccessDenied")

        compressed = gzip.compress(b"body {}")
        with Client(S3, self.key, has_tls=True) as client:
            expect(client.send("PUT", "/anna-site/a.css", compressed, {"content-encoding": "gzip"}), 200)
        machine.run("curl --silent --fail --output a.css https://anna.example/a.css")
        require((machine.directory / "a.css").read_bytes() == compressed, "the proxy has decompressed an object")

    def check_certificates(self) -> None:
        for bucket in "ben.example", "private.example", "files.example":
            expect(send(S3, f"PUT /{bucket}/index.html", self.profile("ben"), b"ben"), 200)
        expect(send("ben.example", "GET /"), 200, b"ben")
        expect(send("moved.example", "GET /"), 301)
        for domain in "private.example", "files.example", "unknown.example":
            require(has_no_certificate(domain), f"{domain} has a certificate")
        issued = {file.stem for file in (self.machine.directory / "caddy/certificates").glob("**/*.crt")}
        expected = {S3, "anna.example", "www.anna.example", "ben.example", "moved.example"}
        require(issued == expected, f"Caddy has issued certificates for {issued}")

    def maintain(self) -> None:
        machine = self.machine
        (commands,) = Section(PAGE, "Maintain a site").blocks()
        output = machine.run(commands)
        find(r"(QUOTA)", output)
        old_key = self.key
        self.key = old_key._replace(secret=find(r"\nsecret +(\S+)", output))
        expect(send(S3, "GET /anna-site", old_key), 403)
        expect(send(S3, "GET /anna-site", self.key), 200)
        machine.wait("the removed domain is offline", lambda: send("www.anna.example", "GET /").status == 404)
        expect(send("anna.example", "GET /"), 200)

    def files_with(self, trace: str) -> list[Path]:
        found = []
        for file in (file for node in self.machine.nodes.values() for file in node.data.glob("**/*") if file.is_file()):
            # The node can remove a file at any time.
            with contextlib.suppress(FileNotFoundError):
                if trace.encode() in file.read_bytes():
                    found.append(file)
        return found

    def is_erased_by_scrub(self, command: str) -> bool:
        for node in self.machine.nodes.values():
            node.run(*command.removeprefix("sudo trellis ").split())
        remaining = [kind for kind, trace in self.traces.items() if self.files_with(trace)]
        print(f"still in the nodes' files: {remaining}", flush=True)
        return not remaining

    def leave(self) -> None:
        machine = self.machine
        expect(send(S3, "PUT /anna-site?versioning", self.key, VERSIONING), 200)
        expect(send(S3, f"PUT /anna-site/{self.traces['name']}", self.key, self.traces["old version"].encode()), 200)
        expect(send(S3, f"DELETE /anna-site/{self.traces['name']}", self.key), 204)
        for kind, trace in self.traces.items():
            require(self.files_with(trace), f"the search does not find the {kind} before the departure")

        section = Section(PAGE, "Remove a member")
        machine.save("members.toml", OTHER_MEMBERS)
        require("anna-site" in machine.run("trellis apply members.toml"), "`apply` does not report the omitted bucket")
        expect(send("anna.example", "GET /"), 200)
        machine.run(section.blocks()[0], typed="y")
        machine.wait("the site is offline", lambda: send("anna.example", "GET /").status == 404)
        expect(send("127.0.0.1:3999", "GET /?domain=anna.example", has_tls=False), 404)
        expect(send(S3, "GET /", self.key), 403, b"InvalidAccessKeyId")
        scrub = section.inline("sudo trellis repair")
        machine.wait("the member's data has left all files", lambda: self.is_erased_by_scrub(scrub), interval_s=5)
        expect(send("ben.example", "GET /"), 200, b"ben")

    def check_object_lock(self) -> None:
        """An owner can prevent the purge, but a writer cannot."""
        machine = self.machine
        grant = Section(PAGE, "Remove a member").inline("write =")
        machine.save("members.toml", self.entry.replace('owner = "anna"', f'owner = "ben"\nversioning = true\n{grant}'))
        owner = self.profile("ben")
        (machine.directory / "members.credentials").unlink()
        machine.run("trellis apply members.toml")
        writer = self.profile("anna")
        expect(send(S3, "PUT /anna-site/index.html", writer, b"back"), 200)
        machine.wait("the site is online again", lambda: send("anna.example", "GET /").body == b"back")

        lock = "aws --endpoint-url https://s3.example.org s3api put-object-lock-configuration --bucket anna-site"
        lock += " --object-lock-configuration ObjectLockEnabled=Enabled"
        machine.sign_commands_with(writer)
        require("AccessDenied" in machine.run(f"! {lock}"), "a writer can enable Object Lock")
        machine.sign_commands_with(owner)
        machine.run(lock)
        require("Object Lock" in machine.run("trellis bucket delete anna-site --purge --yes", status=1), "wrong error")
        expect(send("anna.example", "GET /"), 200, b"back")


def host_a_member(machine: Machine) -> None:
    member = Member(machine)
    member.set_up_proxy()
    member.join()
    member.check_certificates()
    member.maintain()
    member.leave()
    member.check_object_lock()
