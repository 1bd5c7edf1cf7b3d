"""A page in a real browser that uses the store from another site: a fetch with a presigned URL, forms, and a picture."""

import http.server
import json
import os
import pathlib
import queue
import shutil
import struct
import subprocess
import threading
import typing
import urllib.parse
import zlib

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

BUCKET = f"chromium-{os.environ['RUN']}"
TIMEOUT_S = 60
# Without these Chromium looks for its maker's servers at every start.
FLAGS = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
]
PAGE = """<!doctype html>
<title>A page of another site</title>
<script type="application/json" id="given">GIVEN</script>
<script type="module">
  const given = JSON.parse(document.getElementById("given").textContent), seen = {};
  const attempt = async (name, work) => {
    try { seen[name] = await work(); } catch (error) { seen[name] = String(error); }
  };
  const filled = (fields) => {
    const form = new FormData();
    for (const [name, value] of Object.entries(fields)) form.append(name, value);
    form.append("file", new File(["by script"], "a b+\\u00fc.txt"));
    return form;
  };

  await attempt("form", async () => {
    const answer = await fetch(given.script.url, { method: "POST", body: filled(given.script.fields) });
    const text = new DOMParser().parseFromString(await answer.text(), "application/xml");
    return [answer.status, text.querySelector("Key")?.textContent];
  });
  await attempt("put", async () => {
    const headers = { "content-type": "text/x-page" };
    const answer = await fetch(given.put, { method: "PUT", headers, body: "by url" });
    return [answer.status, answer.headers.get("etag")];
  });
  await attempt("picture", async () => {
    const picture = new Image(), canvas = document.createElement("canvas");
    picture.crossOrigin = "anonymous";
    picture.src = given.picture;
    await picture.decode();
    const surface = canvas.getContext("2d");
    surface.drawImage(picture, 0, 0);
    return [...surface.getImageData(0, 0, 1, 1).data];
  });
  await attempt("elsewhere", async () => (await fetch(given.elsewhere)).status);
  await fetch("/seen", { method: "POST", body: JSON.stringify(seen) });

  // What a page without a script does: the browser goes to the store, which sends it back.
  const form = document.createElement("form"), chosen = new DataTransfer();
  Object.assign(form, { method: "post", enctype: "multipart/form-data", action: given.plain.url });
  const field = (name, value, type = "hidden") => {
    const input = Object.assign(document.createElement("input"), { name, type });
    if (type === "file") input.files = value; else input.value = value;
    form.append(input);
  };
  for (const [name, value] of Object.entries(given.plain.fields)) field(name, value);
  chosen.items.add(new File(["by form"], "plain.txt"));
  field("file", chosen.files, "file");
  document.body.append(form);
  form.submit();
</script>
"""


class Site(http.server.ThreadingHTTPServer):
    """The other site. What its page saw, and where the browser was sent back to, arrives in `told`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.page = ""
        self.told: queue.Queue[typing.Any] = queue.Queue()

    @property
    def origin(self) -> str:
        return f"http://127.0.0.1:{self.server_port}"


class Handler(http.server.BaseHTTPRequestHandler):
    server: Site

    def do_GET(self) -> None:
        address = urllib.parse.urlsplit(self.path)
        if address.path == "/uploaded":
            self.server.told.put(dict(urllib.parse.parse_qsl(address.query)))
        self.answer(self.server.page if address.path == "/" else "")

    def do_POST(self) -> None:
        length = int(self.headers["content-length"])
        self.server.told.put(json.loads(self.rfile.read(length)))
        self.answer("")

    def answer(self, text: str) -> None:
        self.send_response(200)
        self.send_header("content-type", "text/html; charset=utf-8")
        self.send_header("content-length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:
        pass


def red_pixel() -> bytes:
    def chunk(kind: bytes, data: bytes) -> bytes:
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    header = chunk(b"IHDR", struct.pack(">IIBBBBB", 1, 1, 8, 2, 0, 0, 0))
    return b"\x89PNG\r\n\x1a\n" + header + chunk(b"IDAT", zlib.compress(b"\0\xff\0\0")) + chunk(b"IEND", b"")


def prepare(s3: typing.Any, site: Site) -> None:
    """A bucket that the site may use and whose pictures are public, and the page with what it needs for that."""
    s3.create_bucket(Bucket=BUCKET)
    s3.create_bucket(Bucket=f"{BUCKET}-closed")
    rule = {
        "AllowedOrigins": [site.origin],
        "AllowedMethods": ["GET", "PUT", "POST"],
        "AllowedHeaders": ["*"],
        "ExposeHeaders": ["ETag"],
    }
    s3.put_bucket_cors(Bucket=BUCKET, CORSConfiguration={"CORSRules": [rule]})
    public = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{BUCKET}/public/*",
    }
    s3.put_bucket_policy(Bucket=BUCKET, Policy=json.dumps({"Version": "2012-10-17", "Statement": [public]}))
    s3.put_object(Bucket=BUCKET, Key="public/red.png", Body=red_pixel(), ContentType="image/png")

    def form(fields: dict[str, str]) -> dict[str, typing.Any]:
        conditions: list[typing.Any] = [["content-length-range", 1, 100], *({name: fields[name]} for name in fields)]
        return typing.cast(
            "dict[str, typing.Any]",
            s3.generate_presigned_post(BUCKET, "forms/${filename}", Fields=fields, Conditions=conditions),
        )

    endpoint = os.environ["AWS_ENDPOINT_URL"].rstrip("/")
    put = {"Bucket": BUCKET, "Key": "put", "ContentType": "text/x-page"}
    given = {
        "script": form({"success_action_status": "201"}),
        "plain": form({"success_action_redirect": f"{site.origin}/uploaded"}),
        "put": s3.generate_presigned_url("put_object", put),
        "picture": f"{endpoint}/{BUCKET}/public/red.png",
        "elsewhere": f"{endpoint}/{BUCKET}-closed/key",
    }
    site.page = PAGE.replace("GIVEN", json.dumps(given))


def check(name: str, seen: object, expected: object) -> None:
    if seen == expected:
        print(f"PASS chromium: {name}", flush=True)
    else:
        print(f"FAIL chromium: {name}\n    {seen!r} is not {expected!r}", flush=True)


def body(s3: typing.Any, key: str) -> object:
    try:
        return s3.get_object(Bucket=BUCKET, Key=key)["Body"].read()
    except ClientError as error:
        return str(error)


def visit(program: str, site: Site, s3: typing.Any) -> None:
    profile = pathlib.Path.cwd() / "profile"
    # It does not start for root otherwise.
    root = ["--no-sandbox"] if hasattr(os, "geteuid") and os.geteuid() == 0 else []
    with pathlib.Path("chromium.log").open("wb") as log:
        command = [program, *FLAGS, *root, f"--user-data-dir={profile}", f"{site.origin}/"]
        browser = subprocess.Popen(command, stdout=log, stderr=log)
    try:
        seen = site.told.get(timeout=TIMEOUT_S)
        check("a script sends a form", seen["form"], [201, "forms/a b+ü.txt"])
        check("a script writes by a presigned URL", seen["put"], [200, '"10037aca1dd7eb265052c3da41a4cd95"'])
        check("a page shows a public picture and may read it", seen["picture"], [255, 0, 0, 255])
        check("a bucket without rules is closed to pages", seen["elsewhere"], "TypeError: Failed to fetch")
        back = site.told.get(timeout=TIMEOUT_S)
        check("a plain form comes back", (back.get("bucket"), back.get("key")), (BUCKET, "forms/plain.txt"))
        check("the file of the form is there", body(s3, "forms/plain.txt"), b"by form")
        check("the file of the script is there", body(s3, "forms/a b+ü.txt"), b"by script")
    except queue.Empty:
        log_text = pathlib.Path("chromium.log").read_text(errors="replace")
        print(f"FAIL chromium: the page told nothing\n    {log_text[-300:]}", flush=True)
    finally:
        browser.terminate()
        browser.wait()


def main() -> None:
    program = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
    if program is None:
        print("SKIPPED chromium: it is not installed (Debian: chromium)")
        return
    config = Config(signature_version="s3v4", s3={"addressing_style": "path"})
    s3 = boto3.client("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"], config=config)
    site = Site()
    threading.Thread(target=site.serve_forever, daemon=True).start()
    prepare(s3, site)
    visit(program, site, s3)
    site.shutdown()


if __name__ == "__main__":
    main()
