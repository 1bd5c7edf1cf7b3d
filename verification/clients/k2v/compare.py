"""Sends the same K2V requests to Trellis and, optionally, to Garage.

Fails if a status from Trellis is unexpected, if the responses differ in a way that the manual does not list, or if they
agree although the manual says that they differ.
"""

import argparse
import contextlib
import json
import os
import pathlib
import sys
import time
from dataclasses import replace

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3]))

from verification.clients.k2v import garage
from verification.clients.k2v.cases import CASES, JSON, Case
from verification.clients.k2v.client import TOKEN, Client, Request
from verification.harness import Response

MANUAL = pathlib.Path(__file__).resolve().parents[3] / "docs/reference/k2v-api.md"
LAG_TIMEOUT_S = 10
# Tokens and markers are opaque, and error messages are free text.
OPAQUE_FIELDS = {"ct", "seenMarker", "message"}


def summary(request: Request, response: Response) -> dict[str, object]:
    """The parts of a response that a client can depend on."""

    def mask(fields: dict[str, object]) -> dict[str, object]:
        return {name: type(value).__name__ if name in OPAQUE_FIELDS else value for name, value in fields.items()}

    content_type = response.headers.get("content-type") if response.body else None
    body: object = response.body
    if content_type == JSON:
        body = json.loads(response.body, object_hook=mask)
    elif content_type == "application/xml":
        body = None
    return {
        "status": response.status,
        "has token": TOKEN in response.headers,
        "allowed origin": "origin" in request.headers and response.headers.get("access-control-allow-origin"),
        "content type": content_type,
        "body": body,
    }


def send(case: Case, clients: tuple[Client, Client]) -> dict[str, object]:
    owner, reader = clients
    request = case.request(owner) if callable(case.request) else case.request
    return summary(request, (reader if case.read_only_key else owner).send(request))


def first_difference(ours: object, theirs: object) -> str:
    if isinstance(ours, dict) and isinstance(theirs, dict) and ours.keys() == theirs.keys():
        name = next(name for name in ours if ours[name] != theirs[name])
        return f"{name}: {first_difference(ours[name], theirs[name])}"
    if isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        index = next(index for index in range(len(ours)) if ours[index] != theirs[index])
        return f"{index}: {first_difference(ours[index], theirs[index])}"
    return f"{ours!r:.300} from Trellis, {theirs!r:.300} from Garage"


def problem(case: Case, trellis: tuple[Client, Client], reference: tuple[Client, Client] | None) -> str | None:
    ours = send(case, trellis)
    theirs = send(case, reference) if reference else None
    if ours["status"] != case.status:
        return f"expected {case.status}, received {ours!r:.400}"
    if case.difference and f"\n| {case.difference} |" not in MANUAL.read_text().partition("## Differences")[2]:
        return f"{MANUAL} does not list the difference {case.difference!r}"
    if reference is None:
        return None
    deadline = time.monotonic() + LAG_TIMEOUT_S
    while case.lags and ours != theirs and time.monotonic() < deadline:
        time.sleep(0.1)
        theirs = send(case, reference)
    if case.difference:
        return "the documented difference does not exist" if ours == theirs else None
    return None if ours == theirs else first_difference(ours, theirs)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bucket", help="an empty bucket that READER_ACCESS_KEY_ID may read")
    parser.add_argument("--garage", help="the Garage binary")
    arguments = parser.parse_args()
    owner = Client.from_environment(arguments.bucket)
    reader = replace(owner, key=os.environ["READER_ACCESS_KEY_ID"], secret=os.environ["READER_SECRET_ACCESS_KEY"])
    failed = False
    with garage.running(arguments.garage, owner.bucket) if arguments.garage else contextlib.nullcontext() as reference:
        for case in CASES:
            found = problem(case, (owner, reader), reference)
            print(f"FAIL {case.name}: {found}" if found else f"PASS {case.name}", flush=True)
            failed |= found is not None
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
