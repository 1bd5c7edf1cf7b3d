"""The encodings of a request's body, and the forms of Signature Version 4 that the harness does not have."""

import base64
import enum
import hashlib
import hmac
import json
import time
import zlib
from collections.abc import Iterator, Mapping

from verification.harness import UNSIGNED_PAYLOAD, Credentials, canonical_query, sha256
from verification.harness.system import KIB, MIB

from .connection import Bytes

ALGORITHM = "AWS4-HMAC-SHA256"
VALIDITY_S = 3600
SIGNED_CHUNK_BYTES = 64 * KIB
UNSIGNED_CHUNK_BYTES = MIB


class Payload(enum.Enum):
    """How a request protects its body. The value names the encoding in a row."""

    UNSIGNED = "unsigned payload"
    SIGNED = "signed payload"
    CHUNKS = "signed chunks"
    CRC32 = "CRC32 trailer"
    CRC64NVME = "CRC64NVME trailer"


def b64(raw: bytes) -> str:
    return base64.b64encode(raw).decode()


def md5(raw: bytes) -> str:
    return b64(hashlib.md5(raw).digest())


def crc32(body: Bytes) -> str:
    return b64(zlib.crc32(body).to_bytes(4, "big"))


def crc64nvme(body: Bytes) -> str:
    from awscrt import checksums  # Only one row needs this module, so it is optional.

    return b64(checksums.crc64nvme(bytes(body)).to_bytes(8, "big"))


# The header and the function of each trailing checksum.
TRAILERS = {
    Payload.CRC32: ("x-amz-checksum-crc32", crc32),
    Payload.CRC64NVME: ("x-amz-checksum-crc64nvme", crc64nvme),
}


def payload_hash(payload: Payload, body: Bytes) -> str:
    """The value of `x-amz-content-sha256`."""
    match payload:
        case Payload.UNSIGNED:
            return UNSIGNED_PAYLOAD
        case Payload.SIGNED:
            return hashlib.sha256(body).hexdigest()
        case Payload.CHUNKS:
            return f"STREAMING-{ALGORITHM}-PAYLOAD"
        case Payload.CRC32 | Payload.CRC64NVME:
            return "STREAMING-UNSIGNED-PAYLOAD-TRAILER"


def payload_headers(payload: Payload, body: Bytes) -> dict[str, str]:
    """The headers that announce the encoding."""
    if payload in (Payload.UNSIGNED, Payload.SIGNED):
        return {}
    headers = {"content-encoding": "aws-chunked", "x-amz-decoded-content-length": str(len(body))}
    if payload in TRAILERS:
        headers["x-amz-trailer"] = TRAILERS[payload][0]
    return headers


def encode_body(payload: Payload, body: Bytes, credentials: Credentials, signed: Mapping[str, str]) -> list[Bytes]:
    """`signed` has the signed headers, because the chain of chunk signatures starts with their signature."""
    if payload is Payload.CHUNKS:
        signer = Signer(credentials, signed["x-amz-date"])
        signature = signed["authorization"].rpartition("=")[2]
        return [b"".join(signer.chunks(signature, body))]
    if payload in TRAILERS:
        header, checksum = TRAILERS[payload]
        return [*_unsigned_chunks(body), f"0\r\n{header}:{checksum(body)}\r\n\r\n".encode()]
    return [body]


def _split(body: Bytes, size: int) -> list[Bytes]:
    return [body[start : start + size] for start in range(0, len(body), size)]


def _unsigned_chunks(body: Bytes) -> Iterator[Bytes]:
    for chunk in _split(body, UNSIGNED_CHUNK_BYTES):
        yield from (b"%x\r\n" % len(chunk), chunk, b"\r\n")


class Signer:
    """Signs chunks, URLs and forms for S3 with one date, which is the current time by default."""

    def __init__(self, credentials: Credentials, date: str = "") -> None:
        self._date = date or time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        self._scope = f"{self._date[:8]}/{credentials.region}/s3/aws4_request"
        self._credential = f"{credentials.key}/{self._scope}"
        self._key = f"AWS4{credentials.secret}".encode()
        for part in self._scope.split("/"):
            self._key = hmac.digest(self._key, part.encode(), "sha256")

    def _sign(self, *lines: str) -> str:
        return hmac.digest(self._key, "\n".join(lines).encode(), "sha256").hex()

    def chunks(self, signature: str, body: Bytes) -> Iterator[Bytes]:
        for chunk in [*_split(body, SIGNED_CHUNK_BYTES), b""]:
            digest = hashlib.sha256(chunk).hexdigest()
            signature = self._sign(f"{ALGORITHM}-PAYLOAD", self._date, self._scope, signature, sha256(b""), digest)
            yield from (f"{len(chunk):x};chunk-signature={signature}\r\n".encode(), chunk, b"\r\n")

    def presign(self, host: str, path: str) -> str:
        """The path and the query of a presigned GET."""
        parameters = {
            "X-Amz-Algorithm": ALGORITHM,
            "X-Amz-Credential": self._credential,
            "X-Amz-Date": self._date,
            "X-Amz-Expires": str(VALIDITY_S),
            "X-Amz-SignedHeaders": "host",
        }
        query = canonical_query(parameters.items())
        request = f"GET\n{path}\n{query}\nhost:{host}\n\nhost\n{UNSIGNED_PAYLOAD}"
        signature = self._sign(ALGORITHM, self._date, self._scope, sha256(request.encode()))
        return f"{path}?{query}&X-Amz-Signature={signature}"

    def form_fields(self, bucket: str, key: str) -> dict[str, str]:
        """The fields of a browser's upload, with a policy that allows only this key."""
        fields = {
            "key": key,
            "x-amz-algorithm": ALGORITHM,
            "x-amz-credential": self._credential,
            "x-amz-date": self._date,
        }
        expiration = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(time.time() + VALIDITY_S))
        conditions = [{"bucket": bucket}, *({name: value} for name, value in fields.items())]
        policy = b64(json.dumps({"expiration": expiration, "conditions": conditions}).encode())
        return fields | {"policy": policy, "x-amz-signature": self._sign(policy)}
