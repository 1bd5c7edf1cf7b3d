"""Starts Trellis and its peers, and sends requests to them. It uses only the standard library.

`system`, `proxies` and `emulated_drive` are imported separately.
"""

from .client import Client, Response, with_query
from .peers import Garage, Minio, Seaweed
from .ports import reserve_ports
from .process import Binary, CommandFailed, Process, Stuck, Variables, check_running, kill, until
from .signing import UNSIGNED_PAYLOAD, Credentials, canonical_query, read_variables, sha256
from .trellis import Member, Trellis, create_secrets, generate_cluster, initial_layout

__all__ = [
    "UNSIGNED_PAYLOAD",
    "Binary",
    "Client",
    "CommandFailed",
    "Credentials",
    "Garage",
    "Member",
    "Minio",
    "Process",
    "Response",
    "Seaweed",
    "Stuck",
    "Trellis",
    "Variables",
    "canonical_query",
    "check_running",
    "create_secrets",
    "generate_cluster",
    "initial_layout",
    "kill",
    "read_variables",
    "reserve_ports",
    "sha256",
    "until",
    "with_query",
]
