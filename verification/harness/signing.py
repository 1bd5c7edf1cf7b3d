"""Access keys, and Signature Version 4."""

import hashlib
import hmac
import re
import secrets
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

UNSIGNED_PAYLOAD = "UNSIGNED-PAYLOAD"


def read_variables(path: Path) -> dict[str, str]:
    """The variables of a file such as `credentials.env`."""
    return dict(re.findall(r"(\w+)=(\S+)", path.read_text()))


def sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def canonical_query(parameters: Iterable[tuple[str, str]]) -> str:
    """The query string in the order and with the escaping that a signature requires."""
    pairs = sorted((quote(name, safe=""), quote(value, safe="")) for name, value in parameters)
    return "&".join(f"{name}={value}" for name, value in pairs)


class Credentials(NamedTuple):
    key: str
    secret: str
    region: str = "us-east-1"

    @staticmethod
    def from_variables(variables: Mapping[str, str]) -> "Credentials":
        return Credentials(variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"], variables["AWS_REGION"])

    @staticmethod
    def load(path: Path) -> "Credentials":
        """The key in a file such as `credentials.env`."""
        return Credentials.from_variables(read_variables(path))

    @staticmethod
    def random() -> "Credentials":
        """A key in the only form that Garage accepts."""
        return Credentials(f"GK{secrets.token_hex(12)}", secrets.token_hex(32))

    def save(self, path: Path) -> None:
        """Writes a file for the setting `first_access_key_file`."""
        path.touch(0o600)
        path.write_text(f"AWS_ACCESS_KEY_ID={self.key}\nAWS_SECRET_ACCESS_KEY={self.secret}\n")

    def as_first_key(self) -> dict[str, str]:
        """The variables that make this the first access key of `trellis up` or `trellis dev`."""
        return {"TRELLIS_ACCESS_KEY_ID": self.key, "TRELLIS_SECRET_ACCESS_KEY": self.secret}

    def sign(
        self,
        method: str,
        path: str,
        headers: Mapping[str, str],
        payload_hash: str,
        *,
        query: str = "",
        service: str = "s3",
        age_s: float = 0,
    ) -> dict[str, str]:
        """Returns the headers together with those of Signature Version 4, dated `age_s` seconds ago.

        The path and the query must be in canonical form. The headers must have lowercase names, and include `host`.
        """
        date = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(time.time() - age_s))
        signed = dict(sorted({**headers, "x-amz-content-sha256": payload_hash, "x-amz-date": date}.items()))
        names = ";".join(signed)
        lines = "".join(f"{name}:{value}\n" for name, value in signed.items())
        request = f"{method}\n{path}\n{query}\n{lines}\n{names}\n{payload_hash}"
        scope = f"{date[:8]}/{self.region}/{service}/aws4_request"
        text = f"AWS4-HMAC-SHA256\n{date}\n{scope}\n{sha256(request.encode())}"
        signature = f"AWS4{self.secret}".encode()
        for part in [*scope.split("/"), text]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        fields = f"Credential={self.key}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        return signed | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}
