"""The context of a workload: its counts and sizes, and the measurement of its rows."""

import contextlib
import random
import re
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, Unpack

from verification.harness import Stuck

from .client import Query, Sending
from .connection import Failure, Request, Response
from .results import A_TENTH, GroupResult, Sample
from .stores import Store
from .workspace import Workspace

ROUNDS = 3
PAGE_ENTRIES = 1000
LISTING_ENTRY = re.compile(b"<Contents>|<CommonPrefixes>|<Version>|<DeleteMarker>")
# The unit of `ru_oublock`.
SECTOR_BYTES = 512


class Usage(NamedTuple):
    """Counters that only increase."""

    cpu_s: float
    time_s: float
    written_bytes: int

    @staticmethod
    def of(stores: Sequence[Store], *, with_commands: bool) -> "Usage":
        """The usage of these stores, and optionally of all child processes that have exited."""
        cpu_s = sum(store.cpu_s() for store in stores)
        written_bytes = sum(store.written_bytes() for store in stores)
        if with_commands:
            children = resource.getrusage(resource.RUSAGE_CHILDREN)
            cpu_s += children.ru_utime + children.ru_stime
            written_bytes += children.ru_oublock * SECTOR_BYTES
        return Usage(cpu_s, time.monotonic(), written_bytes)

    def since(self, before: "Usage", units: int = 1) -> Sample:
        return Sample(
            cpu_ms=(self.cpu_s - before.cpu_s) * 1000 / units,
            time_ms=(self.time_s - before.time_s) * 1000 / units,
            written_bytes=(self.written_bytes - before.written_bytes) / units,
        )


class Bench:
    """Collects the samples of one group."""

    def __init__(self, group: str, workspace: Workspace) -> None:
        self.workspace = workspace
        self.options = workspace.options
        self.result = GroupResult(group)

    def _varied(self, nominal: int) -> float:
        """A seed changes every number, so that an optimisation cannot depend on the exact sizes of the rows."""
        seed = self.options.seed
        return nominal * random.Random(f"{seed} {nominal}").uniform(0.8, 1.25) if seed else nominal

    def size(self, nominal: int) -> int:
        """The size for this seed, which is equal for all stores."""
        return round(self._varied(nominal))

    def count(self, nominal: int) -> int:
        """The count for this seed and scale."""
        return max(2, round(self._varied(nominal) * self.options.scale))

    def record_failure(self, name: str, step: str, error: object) -> None:
        """A peer may lack a feature, but a failure of Trellis fails the run."""
        print(f"  {name}, {step}: {error}", file=sys.stderr)
        if name == "trellis":
            self.result.failures.append(step)
        else:
            self.result.peer_failures.append(f"{name}, {step}")

    @contextlib.contextmanager
    def tolerating(self, name: str, step: str) -> Iterator[None]:
        """Records a failure of this store or tool, and continues after the block."""
        try:
            yield
        except (Failure, Stuck, OSError, subprocess.TimeoutExpired) as error:
            self.record_failure(name, step, error)

    @contextlib.contextmanager
    def measuring(
        self, row: str, name: str, stores: Sequence[Store], units: int = 1, *, with_commands: bool = False
    ) -> Iterator[None]:
        """Records the block as one round of the store or tool `name`. A block that fails leaves no sample."""
        with self.tolerating(name, row):
            before = Usage.of(stores, with_commands=with_commands)
            yield
            after = Usage.of(stores, with_commands=with_commands)
            self.result.add(row, name, after.since(before, units))

    def measure(
        self,
        row: str,
        store: Store,
        requests: Sequence[Request],
        *,
        units: int = 0,
        rounds: int = 1,
        **sending: Unpack[Sending],
    ) -> list[Response]:
        """Returns the responses of the last successful round, if any. By default, each request is one unit."""
        responses = []
        for _ in range(rounds):
            with self.measuring(row, store.name, [store], units or len(requests)):
                responses = store.send_all(requests, **sending)
        return responses

    def measure_writes(self, row: str, store: Store, build: Callable[[], Sequence[Request]], clients: int) -> None:
        """Builds new requests for each round, because a store could skip data that it already has."""
        for _ in range(ROUNDS):
            self.measure(row, store, build(), clients=clients)

    def measure_listing(
        self, row: str, store: Store, bucket: str, query: Query, *, entries: int, requests: int = 5, units: int = 1
    ) -> None:
        """Measures the first page of a listing, as `units` units. A page with too many or few entries does not count."""
        if "versions" not in query:
            query = {"list-type": 2, **query}
        batch = [store.request("GET", f"/{bucket}", query)] * requests
        responses = self.measure(row, store, batch, units=requests * units, rounds=min(requests, ROUNDS), clients=1)
        if not responses:
            return
        found = len(LISTING_ENTRY.findall(responses[0].body))
        expected = min(entries, PAGE_ENTRIES)
        if found != expected:
            del self.result.rows[row][store.name]
            self.record_failure(store.name, row, f"the page has {found} entries instead of {expected}")

    def compare_sizes(self, row: str, small_row: str, large_row: str) -> None:
        """Replaces two rows of Trellis with one that compares them."""
        small = self.result.rows.pop(small_row, {}).get("trellis", [])
        large = self.result.rows.pop(large_row, {}).get("trellis", [])
        self.result.rows[f"growth: {row}"] = {"trellis": large, A_TENTH: small}
