"""The requests of the comparison with Garage, in order. Later ones depend on what earlier ones wrote."""

import base64
import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import timedelta

from .client import TOKEN, Client, Request, post

ITEM = "/item?sort_key=s"
BINARY, JSON = "application/octet-stream", "application/json"
ORIGIN = {"origin": "https://app.example"}
CORS = (
    b"<CORSConfiguration><CORSRule><AllowedOrigin>https://app.example</AllowedOrigin>"
    b"<AllowedMethod>GET</AllowedMethod><AllowedMethod>PUT</AllowedMethod></CORSRule></CORSConfiguration>"
)


@dataclass(frozen=True)
class Case:
    name: str
    # A function builds a request that contains a token of the server.
    request: Request | Callable[[Client], Request]
    # The status from Trellis.
    status: int
    # The row of "Differences from Garage" that explains why the responses differ.
    difference: str | None = None
    read_only_key: bool = False
    # Garage updates its index asynchronously, so the request is repeated until the responses agree.
    lags: bool = False


def token(client: Client) -> str:
    return client.send(Request("GET", ITEM)).headers[TOKEN]


def marker(client: Client) -> str:
    return str(json.loads(client.send(post("/range?poll_range", {})).body)["seenMarker"])


def entry(partition: str, sort: str, value: bytes | None) -> dict[str, object]:
    return {"pk": partition, "sk": sort, "ct": None, "v": None if value is None else base64.b64encode(value).decode()}


def reads(state: str, binary_status: int, either_status: int) -> Iterator[Case]:
    yield Case(f"read {state}", Request("GET", ITEM), 200)
    for accept, status in [
        (JSON, 200),
        (BINARY, binary_status),
        (f"{BINARY}, {JSON}", either_status),
        ("*/*", either_status),
    ]:
        yield Case(f"read {state} as {accept}", Request("GET", ITEM, headers={"accept": accept}), status)


def items() -> Iterator[Case]:
    yield Case("read a missing item", Request("GET", ITEM), 404)
    yield Case("unacceptable format", Request("GET", ITEM, headers={"accept": "text/plain"}), 406)
    yield Case("insert", Request("PUT", ITEM, b"A"), 204)
    yield from reads("one value", 200, 200)
    for accept in ["application/*", f"{JSON};q=0.5"]:
        yield Case(f"accept {accept}", Request("GET", ITEM, headers={"accept": accept}), 200, "`Accept`")
    yield Case("replace", lambda client: Request("PUT", ITEM, b"B", {TOKEN: token(client)}), 204)
    for name, request in [("sibling", Request("PUT", ITEM, b"\xff")), ("tombstone", Request("DELETE", ITEM))]:
        yield Case(f"add a {name}", request, 204)
        yield Case(f"add an equal {name}", request, 204)
    yield from reads("siblings", 409, 200)
    yield Case("delete", lambda client: Request("DELETE", ITEM, headers={TOKEN: token(client)}), 204)
    yield from reads("a tombstone", 204, 204)
    yield Case("insert an empty value", lambda client: Request("PUT", ITEM, b"", {TOKEN: token(client)}), 204)
    yield from reads("an empty value", 200, 200)
    for path in ["/a/b", "/a%2Fb", "//a/b", "/%2Fa", "/a+%40%C3%A9%2541", "/%22", "/a/../b"]:
        yield Case(f"insert into {path}", Request("PUT", f"{path}?sort_key=a+%2B%C3%A9", path.encode()), 204)
        yield Case(f"read {path}", Request("GET", f"{path}?sort_key=a%20%2B%C3%A9"), 200)
    for value in ["true", "false"]:
        headers = {"x-garage-non-monotonic-read": value}
        yield Case(f"non-monotonic read {value}", Request("GET", ITEM, headers=headers), 200)
    yield Case("unknown parameter", Request("GET", f"{ITEM}&unknown=1"), 200)
    yield Case("empty token in a query", Request("GET", f"{ITEM}&causality_token="), 200)


def ranges() -> Iterator[Case]:
    entries = [entry("range", key, key.encode()) for key in ["a", "aa", "ab", "b", "ba", "d", "é"]]
    entries += [entry("range", "ab", b"2"), entry("range", "c", None), entry("range", "d", None)]
    yield Case("insert a batch", post("", [*entries, {"pk": "deleted", "sk": "a"}]), 204)
    for target in ["", "?search", "?delete"]:
        yield Case(f"empty batch {target}", post(target, []), 200 if target else 204)
    bounds: list[dict[str, object]] = [
        {},
        {"prefix": "a"},
        {"prefix": "b", "start": "ba"},
        {"prefix": "z"},
        {"start": "aa", "end": "d"},
        {"start": "d", "end": "aa"},
        {"start": "b", "end": "b"},
        {"start": "bb"},
        {"end": "b"},
    ]
    filters: list[dict[str, object]] = [{}, {"tombstones": True}, {"conflictsOnly": True}]
    for bound in bounds:
        for reverse in [False, True]:
            search = {"partitionKey": "range", "reverse": reverse, **bound}
            searches = [{**search, **more, "limit": limit} for more in filters for limit in [None, 0, 1, 2, 7]]
            yield Case(f"search {search}", post("?search", searches), 200)
    singles = [{"partitionKey": "range", "singleItem": True, "start": key} for key in ["a", "ab", "d", "x"]]
    yield Case("single items", post("", singles, "SEARCH"), 200)
    for more in [{"start": "c"}, {"start": "c", "tombstones": True}, {"start": "a", "conflictsOnly": True}]:
        yield Case(f"single item {more}", post("?search=", [{**singles[0], **more}]), 200)
    for query in [
        "",
        "limit=0",
        "limit=2",
        "prefix=a",
        "start=item&end=range",
        "reverse=true&limit=1",
        "prefix=&start=",
    ]:
        yield Case(f"index {query}", Request("GET", f"?{query}"), 200, lags=True)


def polls() -> Iterator[Case]:
    def poll(query: str) -> Callable[[Client], Request]:
        return lambda client: Request("GET", f"{ITEM}&causality_token={token(client)}&{query}")

    def poll_after_write(client: Client) -> Request:
        request = poll("timeout=10")(client)
        client.send(Request("PUT", ITEM, b"new", {TOKEN: token(client)}))
        return request

    def poll_range_after_write(client: Client) -> Request:
        request = post("/range?poll_range", {"seenMarker": marker(client), "timeout": 10})
        client.send(Request("PUT", "/range?sort_key=new", b"new"))
        return request

    yield Case("poll an unchanged item", poll("timeout=0"), 304)
    yield Case("poll with a fractional timeout", poll("timeout=1.5"), 400)
    yield Case("poll a changed item", poll_after_write, 200)
    yield Case("poll with a malformed token", Request("GET", f"{ITEM}&causality_token=x"), 400)
    for query in [{}, {"prefix": "a"}, {"start": "b", "end": "d"}, {"prefix": "b", "start": "b"}]:
        yield Case(f"poll the range {query}", post("/range?poll_range", query), 200)
    yield Case("poll an empty partition", post("/empty?poll_range=", {}, "SEARCH"), 200)
    yield Case("poll a later prefix", post("/range?poll_range", {"prefix": "b"}), 200, "PollRange")
    yield Case("poll outside the prefix", post("/range?poll_range", {"prefix": "b", "start": "a"}), 400, "PollRange")
    yield Case("poll a range as a reader", post("/range?poll_range", {}), 200, "PollRange", read_only_key=True)
    yield Case(
        "poll an unchanged range", lambda c: post("/range?poll_range", {"seenMarker": marker(c), "timeout": 1}), 304
    )
    yield Case("poll a changed range", poll_range_after_write, 200)
    yield Case("poll with a malformed marker", post("/range?poll_range", {"seenMarker": "x"}), 400)


def deletions() -> Iterator[Case]:
    bounds: list[dict[str, object]] = [
        {"prefix": "a"},
        {"prefix": "a"},
        {"start": "b", "singleItem": True},
        {"start": "x", "singleItem": True},
        {"start": "b", "end": "e"},
        {},
    ]
    for bound in bounds:
        yield Case(f"delete {bound}", post("?delete", [{"partitionKey": "range", **bound}]), 200)
        yield Case("search after it", post("?search", [{"partitionKey": "range", "tombstones": True}]), 200)
    yield Case("index after deletions", Request("GET"), 200, lags=True)
    yield Case("delete the bucket", Request("DELETE", service="s3"), 409)


def access() -> Iterator[Case]:
    read, write = Request("GET", ITEM), Request("PUT", "/access?sort_key=s", b"x")
    yield Case("anonymous read", replace(read, signed=False), 403)
    yield Case("wrong secret", replace(read, secret="wrong"), 403)
    yield Case("wrong region", replace(read, region="elsewhere"), 400)
    yield Case("missing bucket", replace(read, bucket="missing"), 404)
    yield Case("unsigned payload", replace(write, payload_hash="UNSIGNED-PAYLOAD"), 204)
    yield Case("altered payload", replace(write, payload_hash="0" * 64), 400)
    yield Case("old signature", replace(read, age=timedelta(hours=1)), 403, "Signatures")
    dots = Request("PUT", "/a/../c?sort_key=s")
    yield Case("normalised path", lambda client: replace(dots, signed_path=f"/{client.bucket}/c"), 204, "Signatures")
    yield Case("read as a reader", read, 200, read_only_key=True)
    for request in [write, Request("DELETE", ITEM), post("", []), post("?delete", [])]:
        yield Case(f"{request.method} {request.target} as a reader", request, 403, read_only_key=True)
    yield Case("set CORS rules", Request("PUT", "?cors", CORS, service="s3"), 200)
    for method, status, difference in [("PUT", 200, None), ("DELETE", 400, "CORS")]:
        headers = {**ORIGIN, "access-control-request-method": method}
        yield Case(
            f"preflight of {method}", Request("OPTIONS", ITEM, headers=headers, signed=False), status, difference
        )
    yield Case("cross-origin read", replace(read, headers=ORIGIN), 200)
    yield Case("cross-origin write", replace(write, headers=ORIGIN), 204, "CORS")


def malformed() -> Iterator[Case]:
    search = {"partitionKey": "range"}
    for name, request in {
        "no sort key": Request("PUT", "/p"),
        "empty sort key": Request("PUT", "/p?sort_key="),
        "no partition key": Request("PUT", "?sort_key=s"),
        "repeated parameter": Request("GET", f"{ITEM}&sort_key=t"),
        "HEAD": Request("HEAD", ITEM),
        "PATCH": Request("PATCH", ITEM),
        "negative limit": Request("GET", "?limit=-1"),
        "reverse=1": Request("GET", "?reverse=1"),
        "index outside its prefix": Request("GET", "?prefix=b&start=a"),
        "truncated JSON": Request("POST", "", b"["),
        "object as a batch": post("", {}),
        "invalid Base64": post("", [entry("rejected", "a", b"x"), {"pk": "p", "sk": "s", "v": "!"}]),
        "misspelt keyword": post("?serach", [search]),
        "search outside its prefix": post("?search", [{**search, "prefix": "b", "start": "a"}]),
        "single item without a key": post("?search", [{**search, "singleItem": True}]),
        "single item with a limit": post("?search", [{**search, "singleItem": True, "start": "a", "limit": 1}]),
        "poll without a body": Request("POST", "/range?poll_range"),
    }.items():
        yield Case(name, request, 400)
    yield Case("read from a rejected batch", Request("GET", "/rejected?sort_key=a"), 404)
    yield Case("invalid UTF-8", Request("GET", "/%FF?sort_key=s"), 400, "Error codes")
    yield Case("malformed token", Request("PUT", ITEM, headers={TOKEN: "x"}), 400, "Error codes")
    yield Case("malformed token in a batch", post("", [{"pk": "p", "sk": "s", "ct": "x"}]), 400, "Error codes")
    yield Case("unknown field", post("?search", [{**search, "prefx": "a"}]), 400, "Unknown JSON fields")
    yield Case("empty keys in a batch", post("", [entry("", "", b"x")]), 400, "Empty keys")
    yield Case("longest key", Request("PUT", f"/long?sort_key={'k' * 1024}"), 204, "Sizes")
    yield Case("oversized key", Request("PUT", f"/long?sort_key={'k' * 1025}"), 400, "Sizes")
    yield Case("largest value", Request("PUT", "/large?sort_key=s", bytes(1 << 20)), 204)
    yield Case("read the largest value", Request("GET", "/large?sort_key=s"), 200)
    yield Case("oversized value", Request("PUT", "/large?sort_key=t", bytes((1 << 20) + 1)), 400, "Sizes")


def large_range() -> Iterator[Case]:
    yield Case("insert several pages", post("", [entry("pages", f"{n:04}", bytes(200)) for n in range(2500)]), 204)
    for more in [{}, {"reverse": True}, {"limit": 1000}, {"limit": 2001, "reverse": True}]:
        yield Case(f"search several pages {more}", post("?search", [{"partitionKey": "pages", **more}]), 200)
    yield Case("poll several pages", post("/pages?poll_range", {}), 200)
    yield Case("delete several pages", post("?delete", [{"partitionKey": "pages", "end": "2400"}]), 200)
    yield Case("search behind tombstones", post("?search", [{"partitionKey": "pages", "limit": 1}]), 200)


CASES = [case for group in [items, ranges, polls, deletions, access, malformed, large_range] for case in group()]
