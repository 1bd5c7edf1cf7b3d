"""Writes results to the table in the manual."""

from collections.abc import Mapping
from pathlib import Path

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/hard-disk-benchmark.md"
# The columns after the first two, which name the figure and give its physical limit.
COLUMNS = ("trellis", "garage", "minio")

# The first cell of each row, its result, and the number by which the result is divided.
ROWS = {
    "Small PUT, ms": ("put_small_x1.disk_ms", 1),
    "Small PUT, 16 clients, ms": ("put_small_x16.disk_ms", 1),
    "PUT of 200 KB, ms": ("put_200kb_x1.disk_ms", 1),
    "PUT of 200 KB, 8 clients, ms": ("put_200kb_x8.disk_ms", 1),
    "PUT of 3 MB, ms": ("put_3mb_x1.disk_ms", 1),
    "PUT of 3 MB, 4 clients, ms": ("put_3mb_x4.disk_ms", 1),
    "PUT of 3 MB, 8 clients, ms": ("put_3mb_x8.disk_ms", 1),
    "PUT of 3 MB, 8 clients, after a restart, ms": ("put_3mb_x8_after_restart.disk_ms", 1),
    "PUT of 125 MB, s per GB": ("put_per_gb_x1.disk_ms", 1000),
    "Small GET, ms": ("get_small.disk_ms", 1),
    "GET of 200 KB, ms": ("get_200kb.disk_ms", 1),
    "GET of 3 MB, ms": ("get_3mb.disk_ms", 1),
    "GET of 64 MB, ms": ("get_64mb.disk_ms", 1),
    "GET of 64 MB with cached directories and inodes, ms": ("get_64mb_cached_inodes.disk_ms", 1),
    "LIST of 1,000 keys, ms": ("list.disk_ms", 1),
    "First LIST page with 400 bytes of metadata per object, ms": ("list_wide.disk_ms", 1),
    "Cached GET beside 32 cold readers, median elapsed ms": ("beside_32_gets_n1.wall_median_ms", 1),
    "Flushes per idle day": ("idle_per_day.flushes", 1),
    "Scrub of 8 TB in objects of 3 MB, days": ("scrub_3mb.days_8tb", 1),
    "Scrub of 8 TB in objects of 200 KB, days": ("scrub_200kb.days_8tb", 1),
    "Rebalance of 8 TB in objects of 3 MB, days": ("rebalance_3mb.days_8tb", 1),
    "Rebalance of 8 TB in objects of 200 KB, days": ("rebalance_200kb.days_8tb", 1),
    "Full disk: GET of 1 MiB, ms": ("full_get.disk_ms", 1),
    "Full disk: scrub, days": ("full_scrub.days", 1),
    "Full disk: check for missing files, minutes": ("full_check.minutes", 1),
    "Full disk: rebuild, days of the source's disk": ("full_rebuild_source.days", 1),
    "Full disk: rebuild, days of the new disk": ("full_rebuild_target.days", 1),
}


def formatted(value: float) -> str:
    return f"{value:.1f}" if 0 < value < 10 else f"{value:,.0f}"


def update(system: str, results: Mapping[str, float]) -> None:
    """Replaces the figures of one system that were measured, and keeps all others."""
    lines = PAGE.read_text().splitlines()
    for number, line in enumerate(lines):
        cells = [cell.strip() for cell in line.split("|")[1:-1]]
        if cells and cells[0] in ROWS:
            result, divisor = ROWS[cells[0]]
            if result in results:
                cells[2 + COLUMNS.index(system)] = formatted(results[result] / divisor)
                lines[number] = "|" + "".join(f" {cell} |" if cell else " |" for cell in cells)
    PAGE.write_text("\n".join(lines) + "\n")
