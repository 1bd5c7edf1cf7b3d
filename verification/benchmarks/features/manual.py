"""Prints the Markdown for docs/reference/benchmarks.md from the file that `--json` has written, and draws its chart.

    python3 verification/benchmarks/features/manual.py run.jsonl --chart docs/images/features.svg

Gaps in the run, such as a missing group or work that a peer rejected, are reported on standard error.
"""

import argparse
import statistics
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from verification.benchmarks.features.chart import draw, format_ratio
from verification.benchmarks.features.groups import GROUPS
from verification.benchmarks.features.results import METRICS, PEER_NAMES, Comparison, GroupResult, read_results
from verification.benchmarks.report import number, table

UNITS = {"cpu": "Milliseconds of CPU time", "time": "Elapsed milliseconds"}

Sections = Mapping[str, Sequence[Comparison]]


def gaps(results: Sequence[GroupResult], metric: str) -> Iterator[str]:
    measured = {result.group for result in results}
    if missing := [group for group in GROUPS if group not in measured]:
        yield f"not measured: {', '.join(missing)}"
    for result in results:
        yield from (f"failed on a peer: {failure}" for failure in dict.fromkeys(result.peer_failures))
        yield from (f"no comparison: {row}" for row in result.rows if not result.compare(row, metric))


def split_into_sections(results: Sequence[GroupResult], metric: str) -> Sections:
    """Rejects a run with failures, because its means would omit the rows in which Trellis did worst."""
    sections: dict[str, list[Comparison]] = {}
    for result in results:
        if result.failures:
            raise ValueError(f'"{result.failures[0]}" failed; repeat the run with --only {result.group}')
        for row in result.rows:
            if comparison := result.compare(row, metric):
                sections.setdefault(comparison.section, []).append(comparison)
    if not sections:
        raise ValueError("the file has no comparisons")
    return sections


def mean_ratio(comparisons: Sequence[Comparison]) -> str:
    return format_ratio(statistics.geometric_mean(comparison.ratio for comparison in comparisons))


def headline(comparisons: Sequence[Comparison]) -> str:
    losses = sum(comparison.ratio < 1 for comparison in comparisons)
    return (
        f"The geometric mean of the {len(comparisons)} S3 ratios is **{mean_ratio(comparisons)}**, "
        f"and {losses} of them are below 1.\n"
    )


def summary_table(sections: Sections) -> str:
    rows = [["Group", "Rows", "Geometric mean", "Lowest ratio"]]
    for title, comparisons in sections.items():
        lowest = min(comparison.ratio for comparison in comparisons)
        rows.append([title, str(len(comparisons)), mean_ratio(comparisons), format_ratio(lowest)])
    return table(rows)


def row_table(comparisons: Sequence[Comparison]) -> str:
    rows = [["Workload", "Trellis, ms", "Peer, ms", "Peer", "Ratio"]]
    for each in comparisons:
        costs = [number(each.cost), number(each.peer_cost)]
        rows.append([each.row, *costs, PEER_NAMES[each.peer], format_ratio(each.ratio)])
    return table(rows)


def growth_table(comparisons: Sequence[Comparison]) -> str:
    rows = [["Growth", "Full size, ms", "A tenth, ms", "Ratio"]]
    for each in comparisons:
        costs = [number(each.cost), number(each.peer_cost)]
        rows.append([each.row.removeprefix("growth: "), *costs, format_ratio(each.ratio)])
    return table(rows)


def markdown(sections: Sections, *, with_all_rows: bool) -> Iterator[str]:
    comparisons = [comparison for rows in sections.values() for comparison in rows]
    if s3 := [comparison for comparison in comparisons if comparison.is_s3]:
        yield headline(s3)
    yield summary_table(sections)
    losses = sorted((each for each in comparisons if each.ratio < 1), key=lambda each: each.ratio)
    if to_peers := [loss for loss in losses if not loss.is_growth]:
        yield "A peer is cheaper in these rows:\n"
        yield row_table(to_peers)
    if to_growth := [loss for loss in losses if loss.is_growth]:
        yield "These rows cost more at the full size than at a tenth of it:\n"
        yield growth_table(to_growth)
    if with_all_rows:
        for title, rows in sections.items():
            yield f"### {title}\n"
            yield growth_table(rows) if rows[0].is_growth else row_table(rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("samples", type=Path, help="the file that `--json` has written")
    parser.add_argument("--chart", type=Path, metavar="FILE", help="draw all rows into this SVG file")
    parser.add_argument("--all-rows", action="store_true", help="also print a table for each group")
    parser.add_argument("--metric", choices=METRICS, default="cpu", help="the cost to compare (%(default)s)")
    arguments = parser.parse_args()
    try:
        results = read_results(arguments.samples)
        sections = split_into_sections(results, arguments.metric)
        if arguments.chart:
            arguments.chart.write_text(draw(sections, UNITS[arguments.metric]))
    except (OSError, ValueError, KeyError, TypeError) as error:
        sys.exit(f"cannot report {arguments.samples}: {type(error).__name__}: {error}")
    for gap in gaps(results, arguments.metric):
        print(gap, file=sys.stderr)
    print("\n".join(markdown(sections, with_all_rows=arguments.all_rows)), end="")


if __name__ == "__main__":
    main()
