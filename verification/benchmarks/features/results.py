"""The samples of a run, their file format, and the comparison of Trellis with the cheapest peer."""

import dataclasses
import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

METRICS = ("cpu", "time")
STORES = ("trellis", "minio", "garage", "weed")
# The peer of a row that compares Trellis with itself.
A_TENTH = "a tenth"
PEER_NAMES = {
    "minio": "MinIO",
    "garage": "Garage",
    "weed": "SeaweedFS",
    "restic": "restic",
    "rclone": "rclone",
    A_TENTH: "1/10 of the size",
}


@dataclass(frozen=True)
class Sample:
    """The cost of one unit of work in one round. In the row for memory, both times hold MiB instead."""

    cpu_ms: float
    time_ms: float
    written_bytes: float

    def cost(self, metric: str) -> float:
        return self.cpu_ms if metric == "cpu" else self.time_ms


class Comparison(NamedTuple):
    group: str
    row: str
    cost: float
    peer: str
    peer_cost: float

    @property
    def ratio(self) -> float:
        """Above 1 if Trellis is cheaper."""
        return self.peer_cost / self.cost

    @property
    def is_growth(self) -> bool:
        return self.peer == A_TENTH

    @property
    def is_s3(self) -> bool:
        """Whether the row compares requests to Trellis with requests to another store."""
        return self.peer in STORES and self.group != "start"

    @property
    def section(self) -> str:
        """The heading in a report. Growth has a separate one, because its ratios mean something else."""
        return "growth" if self.is_growth else self.group


@dataclass
class GroupResult:
    group: str
    # The samples by row, and then by store or tool.
    rows: dict[str, dict[str, list[Sample]]] = field(default_factory=dict)
    # The rows or steps that failed, which makes the result incomplete.
    failures: list[str] = field(default_factory=list)
    # The work that a peer rejected. The peer is missing from those rows.
    peer_failures: list[str] = field(default_factory=list)

    def add(self, row: str, name: str, sample: Sample) -> None:
        self.rows.setdefault(row, {}).setdefault(name, []).append(sample)

    def costs(self, row: str, metric: str) -> dict[str, float]:
        """The cheapest round of each store, because other load and background work only add to a round."""
        return {name: min(each.cost(metric) for each in samples) for name, samples in self.rows[row].items() if samples}

    def compare(self, row: str, metric: str) -> Comparison | None:
        """Returns None unless both Trellis and a peer were measured."""
        costs = self.costs(row, metric)
        own_cost = costs.pop("trellis", None)
        if not own_cost or not costs:
            return None
        peer = min(costs, key=costs.__getitem__)
        return Comparison(self.group, row, own_cost, peer, costs[peer])

    def append_to(self, path: Path) -> None:
        with path.open("a") as file:
            print(json.dumps(dataclasses.asdict(self)), file=file)


def read_results(path: Path) -> list[GroupResult]:
    """Reads one line for each group. If a group has been repeated, its last line applies."""
    results = {}
    for line in path.read_text().splitlines():
        record = json.loads(line)
        rows = {
            row: {name: [Sample(**sample) for sample in samples] for name, samples in stores.items()}
            for row, stores in record["rows"].items()
        }
        results[record["group"]] = GroupResult(record["group"], rows, record["failures"], record["peer_failures"])
    return list(results.values())
