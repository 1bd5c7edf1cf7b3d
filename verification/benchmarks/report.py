#!/usr/bin/env python3
"""Writes the rounds that `trellis-bench --record` has saved to the manual: tables, a chart, and every loss."""

import argparse
import json
import re
import statistics
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from html import escape
from pathlib import Path

# The name and colour of each store. The colours remain distinct with colour blindness.
STORES = {
    "trellis": ("Trellis", "#0072b2"),
    "garage": ("Garage", "#e69f00"),
    "minio": ("MinIO", "#cc79a7"),
    "seaweedfs": ("SeaweedFS", "#8a8f98"),
}
FIGURES = {"rate": "Requests/s", "median_ms": "Median, ms", "p99_ms": "p99, ms", "cpu_ms": "CPU, ms"}
# The dimensions of the chart, in pixels.
COLUMNS, PANEL_WIDTH, LABEL_WIDTH, BAR_WIDTH, LINE_HEIGHT, MARGIN = 4, 236, 68, 110, 16, 16


@dataclass(frozen=True)
class Workload:
    operation: str
    nodes: int
    clients: int
    round_trip_ms: int

    @property
    def name(self) -> str:
        return f"{self.operation}, {self.clients} client{'s' * (self.clients > 1)}"

    @property
    def cluster(self) -> str:
        distance = f", {self.round_trip_ms} ms apart" if self.round_trip_ms else ""
        return f"{self.nodes} node{'s' * (self.nodes > 1)}{distance}"

    @property
    def figures(self) -> list[str]:
        """Clients that wait for a poll or for a distant node do not measure throughput."""
        is_waiting = self.round_trip_ms > 0 or "poll" in self.operation
        return ["median_ms", "p99_ms"] if is_waiting else ["rate", "p99_ms", "cpu_ms"]


Rounds = list[dict[str, float]]
Results = dict[Workload, dict[str, Rounds]]


def read_results(path: Path) -> Results:
    results: Results = {}
    for line in path.read_text(encoding="utf-8-sig").splitlines():
        record = json.loads(line)
        workload = Workload(record["operation"], record["nodes"], record["clients"], record["round_trip_ms"])
        if not record["rate"]:
            raise ValueError(f"{workload.name}: no request to {record['store']} succeeded; repeat the measurement")
        results.setdefault(workload, {}).setdefault(record["store"], []).append(record)
    if not results:
        raise ValueError("the file has no rounds")
    return results


def median(rounds: Rounds, figure: str) -> float:
    return statistics.median(record[figure] for record in rounds)


def extremes(rounds: Rounds, figure: str) -> tuple[float, float]:
    return min(record[figure] for record in rounds), max(record[figure] for record in rounds)


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def table(rows: Sequence[Sequence[str]]) -> str:
    lines = ["|" + "".join(f" {cell} |" if cell else " |" for cell in row) for row in rows]
    return "\n".join([lines[0], "|---" * len(rows[0]) + "|", *lines[1:]]) + "\n"


def cell(workload: Workload, rounds: Rounds) -> str:
    first, *others = (number(median(rounds, figure)) for figure in workload.figures)
    if failed := sum(record["failed"] for record in rounds):
        others.append(f"{failed} failed")
    return f"{first} ({'; '.join(others)})"


def throughput_table(results: Results) -> str:
    """The chart has the rates of all stores, and the table of losses covers their latency and CPU time."""
    rows = [["Workload", *dict.fromkeys(workload.cluster for workload in results)]]
    cells: dict[str, list[str]] = {}
    for workload, stores in results.items():
        rates = {store: median(rounds, "rate") for store, rounds in stores.items()}
        rate = rates.pop("trellis")
        notes = [f"{rate / max(rates.values()):.1f}×"] if rates else []
        if failed := sum(record["failed"] for record in stores["trellis"]):
            notes.append(f"{failed} failed")
        row = cells.setdefault(workload.name, [workload.name, *[""] * (len(rows[0]) - 1)])
        row[rows[0].index(workload.cluster)] = f"{number(rate)} ({'; '.join(notes)})" if notes else number(rate)
    return table([*rows, *cells.values()])


def latency_table(results: Results) -> str:
    rows = [["Cluster", "Workload", "Trellis", "Garage"]]
    for workload, stores in results.items():
        rows.append([workload.cluster, workload.name, *(cell(workload, stores[key]) for key in ("trellis", "garage"))])
    return table(rows)


def losses(results: Results) -> Iterator[list[str]]:
    """Every figure for which the median of another store is better, by any margin."""
    for workload, stores in results.items():
        for figure in workload.figures:
            own, sign = median(stores["trellis"], figure), 1 if figure == "rate" else -1
            winners = [
                STORES[store][0]
                for store, rounds in stores.items()
                if sign * median(rounds, figure) > sign * own
            ]
            if winners:
                yield [f"{workload.cluster}: {workload.name}", FIGURES[figure], ", ".join(winners)]


def hard_disk_losses(page: str) -> Iterator[list[str]]:
    header, _, *rows = ([text.strip() for text in line.split("|")[1:-1]] for line in find_table(page, "Results")[1].splitlines())
    for row in rows:
        cells = {name: row[header.index(name)] for name in ("Trellis", "Garage", "MinIO")}
        values = {name: float(text.replace(",", "")) for name, text in cells.items() if text}
        if winners := [name for name, value in values.items() if value < values["Trellis"]]:
            yield ["Emulated hard disk", row[0], ", ".join(winners)]


def loss_table(all_losses: Sequence[Sequence[str]]) -> str:
    """Names the figures of each case, without repeating their values."""
    figures: dict[tuple[str, str], list[str]] = {}
    for case, figure, winners in all_losses:
        figures.setdefault((case, winners), []).append(figure)
    rows = [[case, "; ".join(names), winners] for (case, winners), names in figures.items()]
    return table([["Case", "Figures", "Better stores"], *rows])


def text(x: float, y: float, content: str, style: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" {style}>{escape(content)}</text>'


def panel(x: int, y: int, workload: Workload, stores: dict[str, Rounds]) -> Iterator[str]:
    yield text(x, y, workload.name, 'font-weight="bold"')
    scale, left = BAR_WIDTH / max(extremes(rounds, "rate")[1] for rounds in stores.values()), x + LABEL_WIDTH
    for store, rounds in stores.items():
        y += LINE_HEIGHT
        (name, colour), rate = STORES[store], median(rounds, "rate")
        low, high = (left + scale * value for value in extremes(rounds, "rate"))
        yield text(x, y, name)
        yield f'<rect x="{left}" y="{y - 10}" width="{scale * rate:.1f}" height="12" fill="{colour}"/>'
        yield f'<path d="M{low:.1f} {y - 7}v6m0 -3H{high:.1f}m0 -3v6" fill="none" stroke="#000"/>'
        yield text(high + 4, y, number(rate))


def chart(results: Results) -> str:
    caption = "Requests per second; longer is better. Bars show the median round, and lines the slowest and the fastest."
    y = MARGIN + 8
    elements = [text(MARGIN, y, f"{caption} Each workload has its own scale.")]
    for cluster in dict.fromkeys(workload.cluster for workload in results):
        y += 2 * LINE_HEIGHT
        elements.append(text(MARGIN, y, cluster, 'font-size="15" font-weight="bold"'))
        workloads = [workload for workload in results if workload.cluster == cluster]
        for first in range(0, len(workloads), COLUMNS):
            y += LINE_HEIGHT + 10
            row = workloads[first : first + COLUMNS]
            for column, workload in enumerate(row):
                elements += panel(MARGIN + column * PANEL_WIDTH, y, workload, results[workload])
            y += LINE_HEIGHT * max(len(results[workload]) for workload in row)
    size = f"0 0 {2 * MARGIN + COLUMNS * PANEL_WIDTH} {y + MARGIN}"
    start = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="{size}" font-family="Arial, sans-serif" font-size="11">'
    return "\n".join([start, '<rect width="100%" height="100%" fill="#fff"/>', *elements, "</svg>\n"])


def find_table(page: str, heading: str) -> re.Match[str]:
    """Group 1 is the first table in the section with this heading."""
    match = re.search(rf"^#+ {heading}\n(?:(?![|#]).*\n)*((?:\|.*\n)+)", page, re.MULTILINE)
    if not match:
        raise ValueError(f'the manual has no table under the heading "{heading}"')
    return match


def update_manual(results: Results, docs: Path) -> None:
    rates = {workload: stores for workload, stores in results.items() if "rate" in workload.figures}
    latencies = {workload: stores for workload, stores in results.items() if workload not in rates}
    all_losses = [*losses(results), *hard_disk_losses((docs / "reference/hard-disk-benchmark.md").read_text())]
    tables = {
        "Comparison with other stores": throughput_table(rates),
        "K2V": latency_table(latencies),
        "Where Trellis is slower": loss_table(all_losses),
    }
    path = docs / "reference/benchmarks.md"
    page = path.read_text()
    for heading, content in tables.items():
        start, end = find_table(page, heading).span(1)
        page = page[:start] + content + page[end:]
        print(f"{heading}\n\n{content}")
    (docs / "images/comparison.svg").write_text(chart(rates))
    path.write_text(page)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rounds", type=Path, help="the file that `--record` has written")
    path = parser.parse_args().rounds
    try:
        update_manual(read_results(path), Path(__file__).resolve().parents[2] / "docs")
    except (OSError, ValueError, KeyError) as error:
        sys.exit(f"cannot report {path}: {type(error).__name__}: {error}")


if __name__ == "__main__":
    main()
