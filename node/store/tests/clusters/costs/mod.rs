//! The cost of each worker and request follows the change, not the amount of data or its history.
//!
//! The same work is measured in a small cluster, and in clusters that are ten times as large in one respect. Run the
//! test with `--no-capture` to see all figures.

mod meter;
mod workload;

use Growth::{All, Flat, Reads};
use meter::Cost;
use workload::{Size, measure};

/// The costs that may grow with the size, at most in proportion to it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Growth {
    Flat,
    /// Only reads: nothing more crosses the network.
    Reads,
    All,
}

/// The permitted growth with live data, with deleted data and with buckets. Each exception states its reason.
const TABLE: &[(&str, [Growth; 3])] = &[
    // The workers, during an hour with one PUT and one DELETE.
    ("standing", [Flat; 3]),
    ("gossip", [Flat; 3]),
    ("bandwidth", [Flat; 3]),
    ("movers", [Flat; 3]),
    // Only a lookup of each file detects lost blocks. The lookups are limited to a twentieth of the time.
    ("repairer", [Reads, Flat, Flat]),
    ("scrubber", [Flat; 3]),
    ("collector", [Flat; 3]),
    ("forgetter", [Flat; 3]),
    ("webhooks", [Flat; 3]),
    ("events", [Flat; 3]),
    // Each open upload is checked for new parts, which other nodes store.
    ("uploads", [All, Flat, Flat]),
    // Each open upload may be due, and each bucket may have rules.
    ("lifecycle", [Reads, Flat, All]),
    ("sharding", [Flat; 3]),
    ("healing", [Flat; 3]),
    ("reconciliation", [Flat; 3]),
    (meter::OTHER, [Flat; 3]),
    // Rows are stored by key but compared by hash, so finding those that differ takes a local scan.
    ("catching up", [Reads; 3]),
    // Its purpose is to read everything.
    ("scrub", [Reads; 3]),
    // It finds the garbage that was never reported, so it looks up the row of every block.
    ("sweep", [All, Reads, Flat]),
    ("PUT", [Flat; 3]),
    ("GET", [Flat; 3]),
    ("DELETE", [Flat; 3]),
    ("ListObjects", [Flat; 3]),
    ("ListObjects, versioned", [Flat; 3]),
    ("ListObjects, drained", [Flat; 3]),
    ("ListObjectVersions", [Flat; 3]),
    ("ListMultipartUploads", [Flat; 3]),
    ("DeleteBucket", [Flat; 3]),
    // These report on every bucket.
    ("ListBuckets", [Flat, Flat, All]),
    ("status", [Flat, Flat, All]),
    ("metrics", [Flat, Flat, All]),
];

const FACTOR: usize = 10;
const SMALL: Size = Size {
    live: 40,
    deleted: 40,
    buckets: 5,
};

impl Growth {
    /// The margins cover differences in timing and placement. They are far below one unit for each added object.
    fn permits(self, small: Cost, large: Cost) -> bool {
        let is_within = |small: usize, large: usize, may_grow: bool, margin: usize| {
            large <= (small + small / 4 + margin) * if may_grow { FACTOR } else { 1 }
        };
        is_within(small.messages, large.messages, self == All, 10)
            && is_within(small.bytes, large.bytes, self == All, 1000)
            && is_within(small.reads, large.reads, self != Flat, 30)
    }
}

#[test]
fn costs_grow_only_where_the_table_permits() {
    let small = measure(SMALL);
    let large = [
        (
            "live",
            Size {
                live: FACTOR * SMALL.live,
                ..SMALL
            },
        ),
        (
            "deleted",
            Size {
                deleted: FACTOR * SMALL.deleted,
                ..SMALL
            },
        ),
        (
            "buckets",
            Size {
                buckets: FACTOR * SMALL.buckets,
                ..SMALL
            },
        ),
    ]
    .map(|(dimension, size)| (format!("{FACTOR} N {dimension}"), measure(size)));
    let missing = small
        .keys()
        .filter(|name| TABLE.iter().all(|(listed, _)| listed != name));
    let mut findings: Vec<String> = missing
        .map(|name| format!("{name} is missing from the table"))
        .collect();

    let cell = |Cost { messages, bytes, reads }| format!("{messages:>7}{bytes:>9}{reads:>7}");
    let headings = large.each_ref().map(|(heading, _)| format!("{heading:>23}  "));
    println!("{:<24}{:>23}  {}", "messages, bytes, reads", "N", headings.concat());
    for (name, growths) in TABLE {
        print!("{name:<24}{}  ", cell(small[*name]));
        for (growth, (heading, costs)) in growths.iter().zip(&large) {
            let is_permitted = growth.permits(small[*name], costs[*name]);
            print!("{} {}", cell(costs[*name]), if is_permitted { ' ' } else { '!' });
            findings.extend((!is_permitted).then(|| format!("{name} costs too much at {heading}")));
        }
        println!();
    }
    assert!(findings.is_empty(), "{findings:#?}");
}
